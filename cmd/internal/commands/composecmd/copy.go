// This file implements `cluster compose cp`.

package composecmd

import (
	"archive/tar"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync"

	archive "github.com/moby/go-archive"
	"github.com/moby/go-archive/compression"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/interrupt"
	"github.com/cluster/cluster/internal/files/filetree"
	"github.com/cluster/cluster/server/api"
)

func composeCopy(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "cp", Short: "copy files between a running container and this host", Args: "SOURCE DESTINATION", MinArgs: 2, MaxArgs: 2,
		Long: "One argument is SERVICE:PATH. The other is a local path, or - for a tar archive on standard input\n" +
			"or output. As with cp -r, an existing directory receives the source, and DIR/. copies only the\n" +
			"content of DIR. The image needs no tar.\n\n" +
			"Files go into every replica and keep their numeric owners. Outside volumes, they last only until\n" +
			"the container restarts. Files that are copied out belong to you, and lose setuid and setgid.",
		Example: "cluster compose cp db:/backup/shop.dump .\ncluster compose cp -a ./inbox/. paperless:/consume\ncluster compose cp web:/etc/nginx - >nginx.tar",
		Flags: composeFlags(indexFlag("all when copying in, and the first when copying out"),
			&cli.BoolFlag{Name: "all", Usage: "include one-off containers"},
			&cli.BoolFlag{Name: "archive", Aliases: []string{"a"}, Usage: "give the files that are copied in to the container's user"},
			&cli.BoolFlag{Name: "follow-link", Aliases: []string{"L"}, Usage: "if the source is a symbolic link, copy its target"}),
		Run: copyFiles,
	})
}

// splitCopyArgument returns an empty service for a local path.
func splitCopyArgument(text string) (service, name string) {
	service, name, found := strings.Cut(text, ":")
	if !found || filepath.IsAbs(text) || strings.HasPrefix(service, ".") || strings.ContainsAny(service, `/\`) {
		return "", text
	}
	return service, name
}

func copyFiles(c *cli.Context) error {
	fromService, source := splitCopyArgument(c.Args().Get(0))
	toService, destination := splitCopyArgument(c.Args().Get(1))
	if (fromService == "") == (toService == "") || source == "" || destination == "" {
		return errors.New("copy files: exactly one argument must be SERVICE:PATH, and the other a local path; write a local name with a colon as ./NAME")
	}
	p, err := findProject(c, false)
	if err != nil {
		return err
	}
	replicas, err := p.runningReplicas(fromService+toService, c.Bool("all"))
	if err != nil {
		return err
	}
	file := func(r replica, name string) api.ContainerFile {
		return api.ContainerFile{Alloc: r.AllocID, Task: r.Service, Path: "/" + strings.TrimLeft(name, "/")}
	}
	if fromService != "" {
		if err := p.copyOut(file(replicas[0], source), destination); err != nil {
			return fmt.Errorf("copy %s:%s to %s: %w", replicas[0].ContainerName, source, destination, err)
		}
		return nil
	}
	if source == "-" && len(replicas) > 1 {
		return fmt.Errorf("copy standard input: it can be read only once, and service %q has %d containers: select one with --index", toService, len(replicas))
	}
	for _, r := range replicas {
		if err := p.copyIn(source, file(r, destination)); err != nil {
			return fmt.Errorf("copy %s to %s:%s: %w", source, r.ContainerName, destination, err)
		}
	}
	return nil
}

// statInContainer describes a file. With follow, it describes the target of a symbolic link, and sets
// the file's path to it.
func (p *composeProject) statInContainer(file *api.ContainerFile, follow bool) (fs.FileMode, error) {
	found, err := p.client.StatContainerFile(p.Ctx(), *file, p.query())
	if err == nil && follow && found.Mode&fs.ModeSymlink != 0 {
		file.Path = found.LinkTarget
		found, err = p.client.StatContainerFile(p.Ctx(), *file, p.query())
	}
	return found.Mode, err
}

func (p *composeProject) copyOut(source api.ContainerFile, destination string) error {
	if base := path.Base(source.Path); base == "/" || base == ".." {
		source.Path = strings.TrimSuffix(source.Path, "/") + "/."
	}
	name := path.Base(source.Path)
	mode, err := p.statInContainer(&source, p.Bool("follow-link"))
	if err != nil {
		return err
	}
	download := func(w io.Writer) error { return p.client.CopyFromContainer(p.Ctx(), source, w, p.query()) }
	if destination == "-" {
		return download(interrupt.Writer(p.Ctx(), p.App.Stdout))
	}
	absolute, err := filepath.Abs(destination)
	if err != nil {
		return err
	}
	withoutSetID := func(w io.Writer) error {
		return pipe(download, func(r io.Reader) error { return clearSetID(w, r) })
	}
	return pipe(withoutSetID, func(r io.Reader) error {
		if target := path.Base(source.Path); target != name { // a link was followed
			renamed := archive.RebaseArchiveEntries(r, target, name)
			defer renamed.Close()
			r = renamed
		}
		info := archive.CopyInfo{Path: "/" + name, Exists: true, IsDir: mode.IsDir()}
		if err := archive.CopyTo(r, info, archive.PreserveTrailingDotOrSeparator(absolute, destination)); err != nil {
			return err
		}
		_, err := io.Copy(io.Discard, r) // the download's result follows the archive
		return err
	})
}

// clearSetID copies an archive without the setuid and setgid bits of its files. The files will belong to
// the caller, whose rights a container could otherwise give to anyone on this host.
func clearSetID(w io.Writer, r io.Reader) error {
	in, out := tar.NewReader(r), tar.NewWriter(w)
	for {
		header, err := in.Next()
		if err == io.EOF {
			_, err := io.Copy(io.Discard, r) // the download's result follows the archive
			return cmp.Or(err, out.Close())
		}
		if err != nil {
			return err
		}
		if header.Typeflag != tar.TypeDir {
			header.Mode &^= 0o6000
		}
		header.Format = tar.FormatPAX
		if err := out.WriteHeader(header); err != nil {
			return err
		}
		if _, err := io.Copy(out, in); err != nil {
			return err
		}
	}
}

// pipe runs write and read concurrently. If write fails, so does the reader, instead of ending.
func pipe(write func(io.Writer) error, read func(io.Reader) error) error {
	r, w := io.Pipe()
	var writing sync.WaitGroup
	var writeErr error
	writing.Go(func() {
		writeErr = write(w)
		w.CloseWithError(writeErr)
	})
	err := read(r)
	r.Close()
	if writing.Wait(); errors.Is(writeErr, io.ErrClosedPipe) {
		return err
	}
	return cmp.Or(writeErr, err)
}

func (p *composeProject) copyIn(source string, destination api.ContainerFile) error {
	mode, err := p.statInContainer(&destination, true)
	exists := err == nil
	if !exists && cluster.CodeOf(err) != cluster.CodeNotFound {
		return err
	}
	upload := func(r io.Reader) error {
		return p.client.CopyToContainer(p.Ctx(), destination, p.Bool("archive"), r, p.query())
	}
	if source == "-" {
		if !exists || !mode.IsDir() {
			return errors.New("the destination of an archive must be an existing directory")
		}
		content, err := compression.DecompressStream(interrupt.Reader(p.Ctx(), p.App.Stdin))
		if err != nil {
			return err
		}
		return upload(content)
	}
	stat := os.Lstat
	if p.Bool("follow-link") {
		stat = os.Stat
	}
	info, err := stat(source)
	if err != nil {
		return err
	}
	var name string
	if destination.Path, name, err = copyTarget(filepath.Base(source), info.IsDir(), destination.Path, exists, mode); err != nil {
		return err
	}
	return pipe(func(w io.Writer) error { return writeLocalArchive(w, source, name, info) }, upload)
}

// copyTarget returns the container's directory that receives a local file, and the file's name there.
// The name "." stands for the content of a directory. mode is that of the destination, if it exists.
func copyTarget(sourceName string, sourceIsDir bool, destination string, exists bool, mode fs.FileMode) (dir, name string, err error) {
	switch trimmed := strings.TrimSuffix(strings.TrimRight(destination, "/"), "/."); {
	case exists && mode.IsDir() && (sourceName == ".." || sourceName == string(filepath.Separator)):
		return destination, ".", nil
	case exists && mode.IsDir():
		return destination, sourceName, nil
	case exists && !mode.IsRegular():
		return "", "", errors.New("the destination is neither a directory nor a regular file")
	case exists && sourceIsDir:
		return "", "", errors.New("a directory cannot replace a file: remove the file, or choose another destination")
	case !sourceIsDir && trimmed != destination:
		return "", "", errors.New("the destination directory does not exist: create it first")
	default:
		dir, name = path.Split(trimmed)
		return dir, name, nil
	}
}

func writeLocalArchive(w io.Writer, source, name string, info fs.FileInfo) error {
	if info.Mode()&fs.ModeSymlink == 0 {
		// In the container, two names of a file may be on different mounts.
		return filetree.Write(w, []filetree.Source{{Path: source, Name: name}}, filetree.Options{NoHardLinks: true})
	}
	target, err := os.Readlink(source) // filetree would follow it
	if err != nil {
		return err
	}
	header, err := tar.FileInfoHeader(info, filepath.ToSlash(target))
	if err != nil {
		return err
	}
	header.Name = name
	link := tar.NewWriter(w)
	return errors.Join(link.WriteHeader(header), link.Close())
}
