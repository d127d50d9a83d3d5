package driver_test

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestManualListsDriverOptions compares the manual's table of `config` options with the drivers'
// source.
func TestManualListsDriverOptions(t *testing.T) {
	page, err := os.ReadFile("../docs/reference/job-specification.md")
	if err != nil {
		t.Fatal(err)
	}
	option := regexp.MustCompile("(?m)^\t\\w+ +\\S+ +`config:\"(\\w+)")
	for driver, at := range map[string][3]string{
		"docker":   {"docker/config.go", "type taskConfig struct {", "mounts"}, // an alias
		"raw_exec": {"rawexec/task.go", "type taskConfig struct {", ""},
		"exec":     {"jail/task.go", "type execConfig struct {", ""},
		"exec2":    {"jail/task.go", "type exec2Config struct {", ""},
		"java":     {"jail/task.go", "type javaConfig struct {", ""},
		"qemu":     {"jail/qemu.go", "type qemuConfig struct {", ""},
	} {
		_, row, found := strings.Cut(string(page), "\n| `"+driver+"` | ")
		if !found {
			t.Errorf("the manual lists no options for %s", driver)
			continue
		}
		row, _, _ = strings.Cut(row, "\n")
		written := append(strings.Fields(strings.NewReplacer("`", "", ",", "", "|", "").Replace(row)), strings.Fields(at[2])...)
		code, err := os.ReadFile(at[0])
		if err != nil {
			t.Fatal(err)
		}
		_, body, found := strings.Cut(string(code), at[1])
		body, _, _ = strings.Cut(body, "\n}")
		var known []string
		for _, match := range option.FindAllStringSubmatch(body, -1) {
			known = append(known, match[1])
		}
		slices.Sort(written)
		slices.Sort(known)
		if !found || !slices.Equal(written, known) {
			t.Errorf("%s: the manual lists\n%v\nwant\n%v", driver, written, known)
		}
	}
}

// TestManualListsBuiltInRuntimeSupport checks that the manual covers every docker driver
// option.
func TestManualListsBuiltInRuntimeSupport(t *testing.T) {
	page, err := os.ReadFile("../docs/reference/container-runtimes.md")
	if err != nil {
		t.Fatal(err)
	}
	listed := func(head string) (names []string) {
		_, table, _ := strings.Cut(string(page), head+"\n|---|---|\n")
		table, _, _ = strings.Cut(table, "\n\n")
		for line := range strings.Lines(table) {
			names = append(names, strings.Fields(strings.ReplaceAll(strings.Split(line, "|")[1], "`", ""))...)
		}
		slices.Sort(names)
		return names
	}
	written := listed("| option | built-in runtime |")
	code, err := os.ReadFile("docker/config.go")
	if err != nil {
		t.Fatal(err)
	}
	_, body, _ := strings.Cut(string(code), "type taskConfig struct {")
	body, _, _ = strings.Cut(body, "\n}")
	var known []string
	for _, match := range regexp.MustCompile("`config:\"(\\w+)").FindAllStringSubmatch(body, -1) {
		known = append(known, match[1])
	}
	slices.Sort(known)
	if !slices.Equal(written, known) {
		t.Errorf("the manual lists\n%v\nwant\n%v", written, known)
	}
	_, body, _ = strings.Cut(string(code), "var unsupportedTaskOptions = []string{")
	body, _, _ = strings.Cut(body, "\n}")
	var refused []string
	for _, match := range regexp.MustCompile(`"(\w+)"`).FindAllStringSubmatch(body, -1) {
		refused = append(refused, match[1])
	}
	slices.Sort(refused)
	if written := listed("| option | alternative |"); !slices.Equal(written, refused) {
		t.Errorf("the manual has alternatives for\n%v\nwant the refused options\n%v", written, refused)
	}
}
