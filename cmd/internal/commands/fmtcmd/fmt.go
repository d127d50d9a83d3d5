// Package fmtcmd implements `cluster fmt`.
package fmtcmd

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/jobspec"
)

// Command returns `cluster fmt`.
func Command(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "fmt", Short: "format HCL files", Args: "[FILE|DIR|-]…", MaxArgs: -1, NoAgent: true,
		Long: "Rewrites files in place and prints the names of those that changed. In a directory (by default\n" +
			"the current one), it formats the .hcl and .nomad files. With -, it reads standard input and\n" +
			"writes to standard output.\n\n" +
			"Exit status: 0 success, 1 error or -check found unformatted files.",
		Example: "cluster fmt web.hcl\ncluster fmt -recursive jobs\ncluster fmt -check -recursive .\ncluster fmt - < web.hcl",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "check", Usage: "change nothing; exit with status 1 if a file is not formatted"},
			&cli.BoolFlag{Name: "list", Value: true, Usage: "print the names of files that change (default: true)"},
			&cli.BoolFlag{Name: "recursive", Usage: "also format subdirectories"},
			&cli.BoolFlag{Name: "write", Value: true, Usage: "rewrite the files (default: true); -write=false -list=false prints them instead"}},
		Run: formatFiles,
	})
}

func formatFiles(c *cli.Context) error {
	names := c.Args().Slice()
	if len(names) == 0 {
		names = []string{"."}
	}
	if slices.Contains(names, "-") {
		if len(names) > 1 {
			return errors.New("format files: - cannot be combined with other files")
		}
		return formatInput(c)
	}
	files, err := hclFiles(names, c.Bool("recursive"))
	if err != nil {
		return fmt.Errorf("format files: %w", err)
	}
	changed, failed := 0, 0
	for _, path := range files {
		differs, err := formatFile(c, path)
		if err != nil {
			c.Out.PrintError(err)
			failed++
		} else if differs {
			changed++
		}
	}
	if failed > 0 || c.Bool("check") && changed > 0 {
		return &cli.ExitStatus{Status: exitcode.Error}
	}
	return nil
}

// formatInput formats standard input to standard output, or, with -check, only compares.
func formatInput(c *cli.Context) error {
	text, shown, err := cli.ReadFile(c, "-")
	if err != nil {
		return fmt.Errorf("read standard input: %w", err)
	}
	formatted, err := jobspec.Format(jobspec.File{Name: shown, Text: text})
	if err != nil {
		return err
	}
	if !c.Bool("check") {
		_, err = c.Out.Out.Write(formatted)
		return err
	}
	if !bytes.Equal(text, formatted) {
		return &cli.ExitStatus{Status: exitcode.Error}
	}
	return nil
}

// formatFile formats one file and reports whether the result differs from the original.
func formatFile(c *cli.Context, path string) (differs bool, err error) {
	text, _, err := cli.ReadFile(c, path)
	if err != nil {
		return false, fmt.Errorf("format file: %w", err)
	}
	formatted, err := jobspec.Format(jobspec.File{Name: path, Text: text})
	if err != nil {
		return false, err
	}
	differs = !bytes.Equal(text, formatted)
	list, check := c.Bool("list"), c.Bool("check")
	if differs && list {
		c.Out.Line("%s", path)
	}
	switch {
	case check:
	case !c.Bool("write"):
		if !list {
			_, err = c.Out.Out.Write(formatted)
		}
	case differs:
		err = rewriteFile(path, text, formatted)
	}
	return differs, err
}

// rewriteFile overwrites a file in place, which preserves its permissions, owner and hard links. If
// the disk is full, the old content is restored.
func rewriteFile(path string, old, text []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return fmt.Errorf("format file: %w", err)
	}
	if _, err = f.WriteAt(text, 0); err == nil {
		err = f.Truncate(int64(len(text)))
	} else if _, back := f.WriteAt(old, 0); back == nil { // its blocks are already allocated
		err = errors.Join(err, f.Truncate(int64(len(old))))
	} else {
		err = errors.Join(err, back)
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return fmt.Errorf("format file: %w", err)
	}
	return nil
}

// hclFiles returns the named files and the HCL files in the named directories, sorted and without
// duplicates.
func hclFiles(names []string, recursive bool) ([]string, error) {
	var files []string
	for _, name := range names {
		entry, err := os.Stat(name)
		if err != nil {
			return nil, err
		}
		if !entry.IsDir() {
			files = append(files, name)
			continue
		}
		err = filepath.WalkDir(name, func(path string, entry fs.DirEntry, err error) error {
			switch {
			case err != nil:
				return err
			case entry.IsDir() && path != name && (!recursive || strings.HasPrefix(entry.Name(), ".")):
				return fs.SkipDir
			case entry.Type().IsRegular() && slices.Contains([]string{".hcl", ".nomad"}, filepath.Ext(path)):
				files = append(files, path)
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	slices.Sort(files)
	return slices.Compact(files), nil
}
