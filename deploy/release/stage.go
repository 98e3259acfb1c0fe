package main

import (
	"bytes"
	"compress/gzip"
	"debug/buildinfo"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
)

// writeStage makes the files of the packages that are not in the source tree as
// they are installed.
func writeStage(source, stage string, p program) error {
	content, err := os.ReadFile(p.path)
	if err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(stage, "mapgossip"), content, 0o755); err != nil {
		return err
	}
	if err := writeLegal(stage, p); err != nil {
		return err
	}
	if err := writeGuides(source, filepath.Join(stage, "doc"), filepath.Join(stage, "share")); err != nil {
		return err
	}
	unit, err := os.ReadFile(filepath.Join(source, "deploy/systemd/mapgossip.service"))
	if err != nil {
		return err
	}
	unit = bytes.ReplaceAll(unit, []byte("/usr/local/bin/"), []byte("/usr/bin/")) // where packages install programs
	if err := os.WriteFile(filepath.Join(stage, "mapgossip.service"), unit, 0o644); err != nil {
		return err
	}
	if err := writeManual(source, filepath.Join(stage, "man")); err != nil {
		return err
	}
	if err := writeConfiguration(source, filepath.Join(stage, "etc")); err != nil {
		return err
	}
	// Trees in nfpm.yaml take the times of their files.
	return filepath.WalkDir(stage, func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.Type() == fs.ModeSymlink {
			return err
		}
		return os.Chtimes(path, p.time, p.time)
	})
}

// writeConfiguration copies the example that the unit of that commit reads.
func writeConfiguration(source, target string) error {
	if err := os.Mkdir(target, 0o755); err != nil {
		return err
	}
	for _, name := range []string{"deploy/agent.yaml", "deploy/systemd/mapgossip.env"} {
		text, err := os.ReadFile(filepath.Join(source, name))
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return err
		}
		return os.WriteFile(filepath.Join(target, filepath.Base(name)), text, 0o600)
	}
	return fmt.Errorf("no example configuration in %s", source)
}

// writeLegal makes the files that Debian's policy wants in /usr/share/doc. There, copyright names
// common licences by their place, so the texts of all of them are in a file of their own.
func writeLegal(stage string, p program) error {
	var changes bytes.Buffer
	zip, err := gzip.NewWriterLevel(&changes, gzip.BestCompression)
	if err != nil {
		return err
	}
	fmt.Fprintf(zip, "mapgossip (%s) unstable; urgency=medium\n\n  * CHANGELOG.md says what has changed for users.\n\n -- %s  %s\n",
		strings.Replace(p.version, "-", "~", 1), maintainer, p.time.UTC().Format(time.RFC1123Z))
	if err := zip.Close(); err != nil {
		return err
	}
	for name, text := range map[string][]byte{
		"copyright": []byte(copyright), "licenses.txt": []byte(p.notices), "changelog.Debian.gz": changes.Bytes(), "overrides": []byte(overrides),
	} {
		if err := os.WriteFile(filepath.Join(stage, name), text, 0o644); err != nil {
			return err
		}
	}
	return nil
}

const (
	maintainer = "The mapgossip authors <mapgossip@users.noreply.github.com>" // as in nfpm.yaml

	copyright = `Format: https://www.debian.org/doc/packaging-manuals/copyright-format/1.0/
Upstream-Name: mapgossip
Source: https://github.com/mapgossip/mapgossip
Comment: The program contains modules of others. Their licences are in licenses.txt.

Files: *
Copyright: The mapgossip authors
License: Apache-2.0
 On Debian systems, the text is in /usr/share/common-licenses/Apache-2.0. It is
 also in licenses.txt.
`
	overrides = `# A program in Go, the same bytes as 'make build' makes. Its symbols are for profilers and stacks.
mapgossip: statically-linked-binary [usr/bin/mapgossip]
mapgossip: unstripped-binary-or-object [usr/bin/mapgossip]
`
)

// link finds the files that a page in Markdown refers to.
var link = regexp.MustCompile(`\]\(([^)#:\s]+)(?:#[^)]*)?\)`)

// writeGuides copies the guides to doc, and what they refer to, each with its path in the source
// tree, so that their links work. What other programs load is in share: some installations leave
// out /usr/share/doc. doc has links to it.
func writeGuides(source, doc, share string) error {
	for _, dir := range []string{doc, share} {
		if err := os.Mkdir(dir, 0o755); err != nil {
			return err
		}
	}
	pages, err := filepath.Glob(filepath.Join(source, "docs/*.md"))
	if err != nil {
		return err
	}
	files := []string{"README.md", "CHANGELOG.md", "deploy/keepalived/keepalived.conf", "deploy/keepalived/mapgossip.sh",
		"deploy/prometheus/alerts.yml", "deploy/grafana/mapgossip.json"}
	for _, page := range pages {
		files = append(files, "docs/"+filepath.Base(page))
	}
	for i := 0; i < len(files); i++ {
		name := files[i]
		stat, err := os.Stat(filepath.Join(source, name))
		if errors.Is(err, fs.ErrNotExist) { // the release of an earlier commit
			continue
		} else if err != nil {
			return err
		}
		if stat.IsDir() {
			return fmt.Errorf("a guide refers to the directory %s: name a file in it", name)
		}
		text, err := os.ReadFile(filepath.Join(source, name))
		if err != nil {
			return err
		}
		target := filepath.Join(doc, name)
		if tool, is := strings.CutPrefix(name, "deploy/"); is && slices.Contains([]string{"keepalived", "prometheus", "grafana"}, filepath.Dir(tool)) {
			if err := os.MkdirAll(filepath.Dir(target), 0o755); err != nil {
				return err
			}
			if err := os.Symlink(filepath.Join("../../../../mapgossip", tool), target); err != nil {
				return err
			}
			target = filepath.Join(share, tool)
		}
		if err := os.MkdirAll(filepath.Dir(target), 0o755); err != nil {
			return err
		}
		if err := os.WriteFile(target, text, stat.Mode().Perm()&0o755); err != nil {
			return err
		}
		if filepath.Ext(name) != ".md" {
			continue
		}
		for _, found := range link.FindAllSubmatch(text, -1) {
			if to := filepath.Join(filepath.Dir(name), string(found[1])); !slices.Contains(files, to) && filepath.IsLocal(to) {
				files = append(files, to)
			}
		}
	}
	return nil
}

var heading = regexp.MustCompile(`(?m)^[A-Z][A-Za-z ,]*$`)

// writeManual turns each help page into a man page.
func writeManual(source, target string) error {
	pages, err := filepath.Glob(filepath.Join(source, "cmd/mapgossip/help/*.txt"))
	if err != nil || len(pages) == 0 {
		return fmt.Errorf("no help pages in %s: %v", source, err)
	}
	if err := os.Mkdir(target, 0o755); err != nil {
		return err
	}
	for _, path := range pages {
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		name := "mapgossip"
		if command := strings.TrimSuffix(filepath.Base(path), ".txt"); command != name {
			name += "-" + command
		}
		title, body, _ := strings.Cut(string(text), "\n")
		title = strings.TrimPrefix(title, strings.ReplaceAll(name, "-", " ")+" ")
		body = strings.NewReplacer(`\`, `\e`, "-", `\-`, "'", `\(aq`, "`", `\(ga`, "^", `\(ha`, "~", `\(ti`).Replace(body)
		body = heading.ReplaceAllString(body, ".SH $0\n.nf")
		var page bytes.Buffer
		zip, err := gzip.NewWriterLevel(&page, gzip.BestCompression)
		if err != nil {
			return err
		}
		fmt.Fprintf(zip, ".TH %s 1\n.SH NAME\n%s \\- %s\n%s", name, name, title, body)
		if err := zip.Close(); err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(target, name+".1.gz"), page.Bytes(), 0o644); err != nil {
			return err
		}
	}
	return nil
}

var licence = regexp.MustCompile(`(?i)^(licen[cs]e|copying|notice)`)

// notices returns the licence of the source tree, and those of the modules in
// the program: they ask to be handed on with it.
func notices(source string, info *buildinfo.BuildInfo) (string, error) {
	own, err := os.ReadFile(filepath.Join(source, "LICENSE"))
	if err != nil {
		return "", err
	}
	text := strings.Builder{}
	fmt.Fprintf(&text, "%s\n\n%s", info.Main.Path, own)
	for _, dependency := range info.Deps {
		command := exec.Command("go", "mod", "download", "-json", dependency.Path+"@"+dependency.Version)
		command.Dir, command.Stderr = source, os.Stderr
		out, err := command.Output()
		if err != nil {
			return "", fmt.Errorf("find the source of %s: %w", dependency.Path, err)
		}
		var module struct{ Dir string }
		if err := json.Unmarshal(out, &module); err != nil {
			return "", err
		}
		files, err := os.ReadDir(module.Dir)
		if err != nil {
			return "", err
		}
		found := false
		for _, file := range files {
			if file.IsDir() || !licence.MatchString(file.Name()) {
				continue
			}
			found = true
			terms, err := os.ReadFile(filepath.Join(module.Dir, file.Name()))
			if err != nil {
				return "", err
			}
			fmt.Fprintf(&text, "\n\n%s %s, %s\n\n%s", dependency.Path, dependency.Version, file.Name(), terms)
		}
		if !found {
			return "", fmt.Errorf("%s has no file with its licence", dependency.Path)
		}
	}
	return text.String(), nil
}
