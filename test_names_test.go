// This file checks that scripts, lists and pages name only tests that exist.

package cluster_test

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// testFunctions returns the names of this module's tests by package directory.
func testFunctions(t *testing.T) map[string][]string {
	names := map[string][]string{}
	for _, s := range sources(t) {
		for _, d := range s.file.Decls {
			if s.isTest() && strings.HasPrefix(funcName(d), "Test") {
				names[s.dir] = append(names[s.dir], funcName(d))
			}
		}
	}
	return names
}

// findInFiles calls found with the groups of each match in the files that the globs select.
func findInFiles(t *testing.T, pattern string, globs []string, found func(file string, groups []string)) {
	expression, matches := regexp.MustCompile(pattern), 0
	for _, glob := range globs {
		files, _ := filepath.Glob(glob)
		for _, file := range files {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			for _, match := range expression.FindAllStringSubmatch(string(text), -1) {
				found(file, match[1:])
				matches++
			}
		}
	}
	if matches == 0 {
		t.Fatalf("%s matches nothing in %v", pattern, globs)
	}
}

func TestListedTestsExist(t *testing.T) {
	names := testFunctions(t)
	findInFiles(t, `(?m)^([^#\s]+) +(\w+)`, []string{".ci/expected-skips"}, func(file string, groups []string) {
		if !slices.Contains(names[groups[0]], groups[1]) {
			t.Errorf("%s: package %s has no test %s", file, groups[0], groups[1])
		}
	})
}

// A plain `go test` passes if its -run pattern matches nothing.
func TestRunPatternsMatchTests(t *testing.T) {
	names := testFunctions(t)
	globs := []string{"Makefile", "cluster.go", "*.md", "docs/*/*.md", "e2e/*.go", "e2e/testdata/*/*.md"}
	findInFiles(t, `\./([\w/]+)(?: -timeout \w+)? -run '?(\^?Test[\w|^$]+)`, globs, func(file string, groups []string) {
		for alternative := range strings.SplitSeq(groups[1], "|") {
			if !slices.ContainsFunc(names[groups[0]], regexp.MustCompile(alternative).MatchString) {
				t.Errorf("%s: -run %s matches no test in %s", file, alternative, groups[0])
			}
		}
	})
}

func TestListedGuardTestsExist(t *testing.T) {
	all := slices.Concat(slices.Collect(maps.Values(testFunctions(t)))...)
	findInFiles(t, `\b(Test[A-Z]\w+)`, []string{"docs/concepts/data-guards.md"}, func(file string, groups []string) {
		if !slices.Contains(all, groups[0]) {
			t.Errorf("%s: there is no test %s", file, groups[0])
		}
	})
}
