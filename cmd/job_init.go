package cmd

import (
	_ "embed"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"github.com/urfave/cli/v2"
)

// The job files that `cluster job init` writes. They must run, and use only supported features.
var (
	//go:embed templates/example.nomad.hcl
	exampleJob string
	//go:embed templates/short.nomad.hcl
	shortJob string
	//go:embed templates/docker.nomad.hcl
	dockerJob string
)

// exampleFile is the default file name.
const exampleFile = "example.nomad.hcl"

func (app *application) jobInit() *cli.Command {
	return app.newCommand(commandSpec{
		name: "init", short: "create an example job file", args: "[FILE]", maxArgs: 1, noAgent: true,
		long: "Writes a commented, runnable job to FILE (default: " + exampleFile + "). The job needs a node\n" +
			"with the raw_exec driver, such as `cluster agent -dev`. With -docker, it runs on any node that\n" +
			"runs containers. An existing file is never overwritten.",
		example: "cluster job init\ncluster job init -docker web.nomad.hcl\ncluster job init -short web.nomad.hcl",
		flags:   jobInitFlags(),
		run:     (*cmdContext).writeExampleJob,
	})
}

func jobInitFlags() []cli.Flag {
	return []cli.Flag{&cli.BoolFlag{Name: "docker", Usage: "write a job that runs a web server in a container"},
		&cli.BoolFlag{Name: "short", Usage: "write a minimal job without comments"}}
}

func (c *cmdContext) writeExampleJob() error {
	path := exampleFile
	if c.NArg() == 1 {
		path = c.Args().First()
	}
	text := exampleJob
	switch {
	case c.Bool("docker") && c.Bool("short"):
		text = withoutComments(dockerJob)
	case c.Bool("docker"):
		text = dockerJob
	case c.Bool("short"):
		text = shortJob
	}
	err := writeNewFile(path, text)
	if errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("write job file: %s already exists: specify another name, or move the file", path)
	}
	if err != nil {
		return fmt.Errorf("write job file: %w", err)
	}
	c.out.Line("Example job file written to %s: run it with `cluster job run %[1]s`", path)
	if !c.Bool("docker") {
		c.out.Line("It requires a node with the raw_exec driver, such as `cluster agent -dev`. For a container job, use `cluster job init -docker`")
	}
	return nil
}

// withoutComments removes the lines that contain only a comment.
func withoutComments(text string) string {
	var b strings.Builder
	for line := range strings.Lines(text) {
		if !strings.HasPrefix(strings.TrimSpace(line), "#") {
			b.WriteString(line)
		}
	}
	return b.String()
}

// writeNewFile writes a file, and fails if it already exists.
func writeNewFile(path, text string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	if err != nil {
		return err
	}
	_, err = f.WriteString(text)
	return errors.Join(err, f.Close())
}
