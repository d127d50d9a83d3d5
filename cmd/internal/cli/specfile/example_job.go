package specfile

import (
	_ "embed"
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"github.com/cluster/cluster/cmd/internal/cli"
)

// The job files that `cluster job init` writes. They must run, and use only supported features.
var (
	//go:embed example.nomad.hcl
	ExampleJob string
	//go:embed short.nomad.hcl
	ShortJob string
	//go:embed docker.nomad.hcl
	dockerJob string
)

// ExampleFile is the default file name.
const ExampleFile = "example.nomad.hcl"

// ExampleJobFlags returns the flags that [WriteExampleJob] reads.
func ExampleJobFlags() []cli.Flag {
	return []cli.Flag{&cli.BoolFlag{Name: "docker", Usage: "write a job that runs a web server in a container"},
		&cli.BoolFlag{Name: "short", Usage: "write a minimal job without comments"}}
}

// WriteExampleJob writes an example job to the command's argument, or else to [ExampleFile].
func WriteExampleJob(c *cli.Context) error {
	path := ExampleFile
	if c.NArg() == 1 {
		path = c.Args().First()
	}
	text := ExampleJob
	switch {
	case c.Bool("docker") && c.Bool("short"):
		text = withoutComments(dockerJob)
	case c.Bool("docker"):
		text = dockerJob
	case c.Bool("short"):
		text = ShortJob
	}
	err := WriteNewFile(path, text)
	if errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("write job file: %s already exists: specify another name, or move the file", path)
	}
	if err != nil {
		return fmt.Errorf("write job file: %w", err)
	}
	c.Out.Line("Example job file written to %s: run it with `cluster job run %[1]s`", path)
	if !c.Bool("docker") {
		c.Out.Line("It requires a node with the raw_exec driver, such as `cluster agent -dev`. For a container job, use `cluster job init -docker`")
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
