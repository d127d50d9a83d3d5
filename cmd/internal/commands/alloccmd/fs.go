// This file implements `cluster alloc fs`.

package alloccmd

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"strconv"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/output/tasklog"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/server/api"
)

// fsOperations are the optional subcommands before the ID, an alternative to the flags.
var fsOperations = []string{"ls", "cat", "stat", "tail"}

func allocFS(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "fs", Short: "list and read an allocation's files", Args: "[ls|cat|stat|tail] ID [PATH]", MinArgs: 1, MaxArgs: 3,
		Long: "Lists a directory or prints a file. Paths are relative to the allocation directory: alloc/ is\n" +
			"shared by all tasks, and TASK/local/ belongs to one task. Files remain after the tasks exit,\n" +
			"until the node garbage collects the allocation to free space.",
		Example: "cluster alloc fs 8d3c1f7a\ncluster alloc fs 8d3c1f7a web/local/site.conf\ncluster alloc fs -f -tail 20 8d3c1f7a alloc/data/access.log",
		Flags: []cli.Flag{cli.JSONFlag(),
			&cli.BoolFlag{Name: "stat", Usage: "show information about the file or directory instead of its content"},
			&cli.BoolFlag{Name: "H", Usage: "print sizes in bytes"},
			&cli.BoolFlag{Name: "f", Usage: "follow the file as it grows"},
			&cli.GenericFlag{Name: "tail", Value: &cli.LineCountValue{DefaultCount: tasklog.DefaultTailLines}, Usage: "start with the last `N` lines (10 if N is omitted)"},
			&cli.GenericFlag{Name: "n", Value: &cli.LineCountValue{DefaultCount: tasklog.DefaultTailLines}, Usage: "same as -tail `N`"},
			&cli.StringFlag{Name: "c", Usage: "start with the last `N` bytes"},
			byJobFlag()},
		RunWithClient: showFiles,
	})
}

func showFiles(c *cli.Context, client *api.Client) error {
	args, how := c.Args().Slice(), ""
	if slices.Contains(fsOperations, args[0]) && len(args) > 1 {
		how, args = args[0], args[1:]
	}
	if len(args) > 2 {
		return cluster.Errorf(cluster.CodeInvalid, "read files: expected an ID and one path, got %d paths", len(args)-1)
	}
	id, err := resolveAllocOrJob(c, client, args[0], "")
	if err != nil {
		return err
	}
	at := "/"
	if len(args) == 2 {
		at = args[1]
	}
	q := api.Query{Namespace: resolve.LookupNamespace(c)}
	about, err := client.StatFile(c.Ctx(), id, at, q)
	if err != nil {
		return err
	}
	lines, last, err := tasklog.StartFromFlags(c)
	if err != nil {
		return err
	}
	if how == "tail" && lines < 0 && last < 0 {
		lines = tasklog.DefaultTailLines
	}
	switch {
	case how == "stat" || c.Bool("stat"):
		return showEntries(c, []cluster.FileEntry{*about})
	case about.IsDir && (how == "cat" || how == "tail" || c.Bool("f")):
		return cluster.Errorf(cluster.CodeInvalid, "read file %q: is a directory: list it with `cluster alloc fs ls %s %s`", cli.TruncateInput(at), id.Short(), cli.ShellQuote(at))
	case about.IsDir:
		list, err := client.ListFiles(c.Ctx(), id, at, q)
		if err != nil {
			return err
		}
		return showEntries(c, list)
	case how == "ls":
		return showEntries(c, []cluster.FileEntry{*about})
	}
	return (&fileReader{client, id, at, q, c.App.Stdout}).run(c.Ctx(), lines, last, c.Bool("f"))
}

func showEntries(c *cli.Context, list []cluster.FileEntry) error {
	if c.Bool("json") {
		return c.Out.JSON(list)
	}
	rows := [][]string{{"Mode", "Size", "Modified Time", "Name"}}
	for _, f := range list {
		size := termfmt.Bytes(f.Size)
		if c.Bool("H") {
			size = strconv.FormatInt(f.Size, 10)
		}
		name := f.Name
		if f.IsDir {
			name += "/"
		}
		rows = append(rows, []string{f.FileMode, size, f.ModTime.Local().Format("2006-01-02 15:04:05"), name})
	}
	c.Out.Table(rows)
	return nil
}

// fileReader prints a file from an allocation directory.
type fileReader struct {
	client *api.Client
	alloc  cluster.ID
	path   string
	query  api.Query
	out    io.Writer
}

// run prints the whole file, or its last lines or bytes if that argument is not negative. With
// follow it also prints appended data.
func (r *fileReader) run(ctx context.Context, lines int, last int64, follow bool) error {
	if lines < 0 && last < 0 && !follow {
		body, err := r.client.ReadFile(ctx, r.alloc, r.path, r.query)
		if err != nil {
			return err
		}
		defer body.Close()
		_, err = io.Copy(r.out, body)
		return err
	}
	end := int64(0)
	switch {
	case lines >= 0:
		var text []byte
		for size := int64(tasklog.InitialTailBytes); ; size *= 4 {
			var read bytes.Buffer
			var err error
			if end, err = r.copy(ctx, "end", size, false, &read); err != nil {
				return err
			}
			found := false
			if text, found = tasklog.LastLines(read.Bytes(), lines); found || int64(read.Len()) < size || size >= tasklog.MaxTailBytes {
				break
			}
		}
		if lines == 0 {
			text = nil
		}
		if _, err := r.out.Write(text); err != nil {
			return err
		}
	case last >= 0:
		var err error
		if end, err = r.copy(ctx, "end", last, false, r.out); err != nil {
			return err
		}
	}
	if !follow {
		return nil
	}
	_, err := r.copy(ctx, "start", end, true, r.out)
	if ctx.Err() != nil {
		return nil // interrupted by the user
	}
	return err
}

// copy writes the file from an offset and returns the offset at which it stopped.
func (r *fileReader) copy(ctx context.Context, origin string, offset int64, follow bool, to io.Writer) (end int64, err error) {
	frames, err := r.client.Follow(ctx, r.alloc, r.path, origin, offset, follow, r.query)
	if err != nil {
		return 0, err
	}
	defer frames.Close()
	for {
		f, err := frames.Next()
		if errors.Is(err, io.EOF) {
			return end, nil
		}
		if err != nil {
			return end, err
		}
		if f.FileEvent == cluster.FileDeleted {
			return end, cluster.Errorf(cluster.CodeNotFound, "follow file %q: the file was deleted", cli.TruncateInput(r.path))
		}
		if len(f.Data) > 0 {
			end = f.Offset
			if _, err := to.Write(f.Data); err != nil {
				return end, err
			}
		}
	}
}
