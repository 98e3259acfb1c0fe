package schema

import "testing"

// Valid conditions select the right elements. CompileWhen refuses those with wrong syntax, and
// those that do not fit the types.
func TestCompileWhen(t *testing.T) {
	for text, want := range map[string]struct{ compiles, holds bool }{
		"key[0:1]=6":                    {true, true},
		"key[0:1]=17":                   {true, false},
		"key[0:1]!=17":                  {true, true},
		"key[0:1]=6 and value[1:2]=9":   {true, true},
		"key[0:1]=6, value[1:2]!=9":     {true, false},
		"key[0:1]":                      {},
		"key[0:1]=":                     {},
		"key[0:9]=6":                    {},
		"key!=":                         {},
		"key!l4proto=6":                 {},
		"key!!=6":                       {},
		"keys=6":                        {},
		"=6":                            {},
		"key[0:1]=6 and":                {},
		"key[0:1]=6 and and key[0:1]=6": {},
	} {
		w, err := CompileWhen(text, Type{Bytes: 2}, Type{Bytes: 2})
		if (err == nil) != want.compiles {
			t.Errorf("%q: %v", text, err)
		} else if err == nil && w.Holds([]byte{6, 0}, []byte{0, 9}) != want.holds {
			t.Errorf("%q holds: %v", text, !want.holds)
		}
	}
}
