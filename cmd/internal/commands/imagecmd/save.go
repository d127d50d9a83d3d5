// This file implements `cluster image save`.

package imagecmd

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/term"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/cmd/internal/transfer"
	"github.com/cluster/cluster/driver/image"
	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/server/api"
)

func imageSave(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "save", Short: "export a pushed image as a tar archive", Args: "IMAGE [FILE]", MinArgs: 1, MaxArgs: 2,
		Long: "`docker load` and `cluster image push -file` read the archive. Without a file, or with -, it is\n" +
			"written to standard output. An existing file is replaced only by a complete archive.\n" +
			"The archive holds one image and is not compressed.\n" +
			"Snapshots do not contain pushed images: save those that you cannot rebuild.",
		Example: "cluster image save app:1 app.tar\ncluster image save -namespace shop web:2 | docker load",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "output", Aliases: []string{"o", "file"}, Usage: "write the archive to `FILE`, like the second argument"},
			cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: saveImage,
	})
}

// imageSaveOutput is the output of `image save -json`.
type imageSaveOutput struct {
	cluster.PushedImage
	File string
}

func saveImage(c *cli.Context, client *api.Client) error {
	file, err := imageOutput(c)
	if err != nil {
		return err
	}
	img, err := findImage(c, client)
	if err != nil {
		return err
	}
	if !img.Available() {
		return fmt.Errorf("save image %q: no live node has it: start a node that `cluster image list` names, or push the image again", img.ShortName())
	}
	name, err := resolve.NodeNames(c, client)
	if err != nil {
		return err
	}
	progress := transfer.NewProgressBar(c, "received")
	sources := transfer.ImagePartSources(c, client, img, name, progress)
	write := func(to io.Writer) error { return image.Save(to, &img.PushedImage, sources) }
	if file == "-" {
		err = write(c.App.Stdout)
	} else {
		err = replaceFile(file, write)
	}
	progress.Clear()
	switch {
	case cluster.CodeOf(err) == cluster.CodeNotFound:
		return fmt.Errorf("save image %q: %w; if the servers or those nodes run an older version, upgrade them first", img.ShortName(), err)
	case err != nil:
		return fmt.Errorf("save image %q: %w", img.ShortName(), err)
	case c.WantsStructured():
		return c.PrintStructured(imageSaveOutput{img.PushedImage, file})
	case file != "-":
		c.Out.Line("Saved %s to %s: %s in %s", img.ShortName(), file, termfmt.Bytes(img.Size()), termfmt.Plural(len(img.Parts)-1, "layer"))
	}
	return nil
}

// imageOutput returns the file to write the archive to, "-" for standard output.
func imageOutput(c *cli.Context) (string, error) {
	file, flag := c.Args().Get(1), c.String("output")
	if file != "" && flag != "" {
		return "", errors.New("save image: specify the file either as an argument or with -output")
	}
	if file += flag; file != "" && file != "-" {
		return file, checkArchiveName(file, flag == "")
	}
	if c.WantsStructured() {
		return "", errors.New("save image: the archive and -json cannot both go to standard output: specify a file")
	}
	if f, ok := c.App.Stdout.(*os.File); ok && term.IsTerminal(int(f.Fd())) {
		return "", errors.New("save image: standard output is a terminal: specify a file or use a pipe")
	}
	return "-", nil
}

// taggedImage matches an image reference with a tag or digest. Paths that start with . or /, and
// Windows paths, do not match.
var taggedImage = regexp.MustCompile(`^[a-z0-9][\w.:/-]*(:\w[\w.-]*|@sha256:[0-9a-f]+)$`)

// checkArchiveName refuses a name that promises compression, which `image push -file` cannot read,
// and an argument that is probably a second image, as `docker save` accepts.
func checkArchiveName(file string, argument bool) error {
	switch suffix := strings.ToLower(filepath.Ext(file)); suffix {
	case ".gz", ".tgz", ".zst", ".tzst", ".bz2", ".tbz", ".tbz2", ".xz", ".txz", ".lz4", ".lzma", ".zip", ".7z":
		return fmt.Errorf("save image: the archive is not compressed, but %q ends in %s: use a name that ends in .tar, "+
			"or a pipe such as `cluster image save IMAGE | gzip > image.tar.gz`", file, suffix)
	case ".tar":
		return nil
	}
	if argument && taggedImage.MatchString(file) {
		return fmt.Errorf("save image: %q looks like an image, but the second argument is the file to write: "+
			"save each image with its own command, or use -output %s if that is the file name", file, file)
	}
	return nil
}

// findImage returns the pushed image that the first argument names.
func findImage(c *cli.Context, client *api.Client) (*api.ImageListStub, error) {
	ref, err := image.Parse(c.Args().First())
	if err != nil {
		return nil, fmt.Errorf("save image: %w", err)
	}
	namespace := c.Namespace(cluster.DefaultNamespace)
	if namespace == cluster.AllNamespaces {
		return nil, errors.New("save image: an image belongs to one namespace: specify it with -namespace")
	}
	list, _, err := client.ImageList(c.Ctx(), api.Query{Namespace: namespace})
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(list, func(one api.ImageListStub) bool { return one.Name == ref.String() })
	if i < 0 {
		return nil, fmt.Errorf("save image: %q was not pushed to namespace %q: `cluster image list -namespace '*'` lists the pushed images", c.Args().First(), namespace)
	}
	return &list[i], nil
}

// replaceFile replaces the file with what write produces, unless that fails. Devices and pipes are
// written in place.
func replaceFile(name string, write func(io.Writer) error) error {
	if target, err := filepath.EvalSymlinks(name); err == nil {
		name = target
	}
	if info, err := os.Stat(name); err == nil && !info.Mode().IsRegular() {
		out, err := os.OpenFile(name, os.O_WRONLY, 0)
		if err != nil {
			return err
		}
		return errors.Join(write(out), out.Close())
	}
	temp, err := atomicfile.Create(name)
	if err != nil {
		return err
	}
	defer temp.Discard()
	if err := write(temp); err != nil {
		return err
	}
	return temp.Commit(atomicfile.SyncFile)
}
