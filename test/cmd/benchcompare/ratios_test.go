package main

import (
	"fmt"
	"strings"
	"testing"
)

// measured returns a tree whose runs gave these ratios for the lines "steady" and "slower", and one
// run of a line of its own.
func measured(name string, runs ...[2]float64) *tree {
	t := &tree{name: name}
	for _, r := range runs {
		t.ratios.add(fmt.Sprintf(`2 cores; Linux 6.18

what       result          yardstick      ratio  goal         verdict
steady     300 k/s, 2 µs   900 k/s        %.2f  at least 0.35  MISSED
    a remark  with  many  gaps  in  it
slower     35 µs           10 µs          %.2f  at most 2.5  MISSED
no ratio   40 MiB          -                  -  -            -
broken     FAILED: no such program
`, r[0], r[1]))
	}
	t.ratios.add("only in " + name + "  1  1  1.00  -  -\n")
	return t
}

func TestComparisonClaimsOnlyChangesBeyondTheSpread(t *testing.T) {
	base := measured("base", [2]float64{0.30, 3.0}, [2]float64{0.34, 3.2}, [2]float64{0.31, 2.9})
	this := measured("this", [2]float64{0.33, 3.6}, [2]float64{0.36, 3.3}, [2]float64{0.35, 3.9})
	var out strings.Builder
	if err := writeComparison(&out, base, this); err != nil {
		t.Fatal(err)
	}
	const want = `ratio to the yardstick: median (spread)|base|this|change|goal
steady|0.31 (0.30 to 0.34)|0.35 (0.33 to 0.36)|within the spread|at least 0.35
slower|3.00 (2.90 to 3.20)|3.60 (3.30 to 3.90)|HIGHER by 20 %|at most 2.5
only in this|-|1.00 (1.00 to 1.00)|not in both trees|-
only in base|1.00 (1.00 to 1.00)|-|not in both trees|-
`
	if got := columnGap.ReplaceAllString(out.String(), "|"); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
	if got := change(this.ratios.find("slower"), base.ratios.find("slower")); got != "LOWER by 17 %" {
		t.Errorf("the reverse change is %q", got)
	}
}

func TestComparisonOfNothingFails(t *testing.T) {
	if err := writeComparison(new(strings.Builder), new(tree), new(tree)); err == nil {
		t.Error("no error")
	}
}

func TestIndentedLinesOfOneNameStayApart(t *testing.T) {
	var r ratios
	r.add(`new keys    1  1  0.20  -  -
  CPU       1  1  4.00  -  -
known keys  1  1  0.30  -  -
  CPU       1  1  3.00  -  -
`)
	if got := fmt.Sprint(r.find("new keys: CPU"), r.find("known keys: CPU")); got != "4.00 (4.00 to 4.00) 3.00 (3.00 to 3.00)" {
		t.Errorf("the two lines have %s", got)
	}
}
