// Command reference generates docs/reference/job-specification.md and docs/reference/unsupported.md
// from the types of the job specification. Run `go generate` in the repository root.
package main

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/cluster/cluster/jobspec/reference/manual"
)

func main() {
	pages, err := generate(".")
	for name, text := range pages {
		if err == nil {
			err = os.WriteFile(name, text, 0o644)
		}
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "generate reference:", err)
		os.Exit(1)
	}
}

// generate returns the pages by path, for the repository at root.
func generate(root string) (map[string][]byte, error) {
	comments, err := manual.Comments(filepath.Join(root, "cluster"))
	if err != nil {
		return nil, err
	}
	prose, err := os.ReadFile(filepath.Join(root, "jobspec", "reference", "page.md"))
	if err != nil {
		return nil, err
	}
	w := &pageWriter{comments: comments}
	return map[string][]byte{
		filepath.Join(root, "docs", "reference", "job-specification.md"): w.specificationPage(string(prose)),
		filepath.Join(root, "docs", "reference", "unsupported.md"):       w.unsupportedPage(),
	}, nil
}
