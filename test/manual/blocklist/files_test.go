package blocklist

import (
	"io/fs"
	"maps"
	"os"
	"regexp"
	"testing"
)

var (
	block    = regexp.MustCompile("(?ms)^```(\\w*)\n(.*?)^```$")
	fileName = regexp.MustCompile(`(?m)^# (/(?:etc|usr/local/sbin)/\S+)$`) // Each host has its own copy of these directories.
)

func TestShippedFilesAreThoseOfThePage(t *testing.T) {
	page, err := os.ReadFile("../../../docs/blocklist.md")
	if err != nil {
		t.Fatal(err)
	}
	printed, shipped := make(map[string]string), make(map[string]string)
	for _, found := range block.FindAllStringSubmatch(string(page), -1) {
		if name := fileName.FindStringSubmatch(found[2]); name != nil {
			printed[name[1]] = found[2]
		}
	}
	folder := os.DirFS("../../../deploy/blocklist")
	if err := fs.WalkDir(folder, ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		text, err := fs.ReadFile(folder, path)
		shipped["/"+path] = string(text)
		return err
	}); err != nil {
		t.Fatal(err)
	}
	if len(printed) == 0 || !maps.Equal(printed, shipped) {
		t.Errorf("the page prints\n%v\nbut deploy/blocklist has\n%v", printed, shipped)
	}
}
