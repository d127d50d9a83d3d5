// This file implements `cluster backup restore -output`.

package backupcmd

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"strings"

	"github.com/cluster/cluster/cmd/internal/agekeys"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/cmd/internal/transfer"
	"github.com/cluster/cluster/internal/files/fstree"
	"github.com/cluster/cluster/internal/files/treecopy"
	"github.com/cluster/cluster/internal/storage/backupstream"
	"github.com/cluster/cluster/server/api"
)

func restoreLocally(c *cli.Context, client *api.Client) error {
	dir := c.String("output")
	if c.IsSet("to") || c.IsSet("to-namespace") {
		return errors.New("restore files: specify either -output, or -to and -to-namespace")
	}
	source, b, req, err := selectFiles(c, client, "restore files")
	if err != nil {
		return err
	}
	local := filepath.Join(dir, path.Base(path.Join(source.Name, string(req.Path))))
	if dir != "-" {
		if err := checkOutput(local, c.Bool("replace")); err != nil {
			return fmt.Errorf("restore files: %w", err)
		}
	}
	body, err := client.ExtractBackup(c.Ctx(), source.Namespace, source.Name, req)
	if err != nil {
		return err
	}
	defer body.Close()
	if dir == "-" {
		return agekeys.WithIdentityHint(backupstream.NewReader(body, nil).CopyFile(c.App.Stdout))
	}
	bar := transfer.NewProgressBar(c, "read")
	archive := backupstream.NewReader(body, func(total int64) { bar.Update(total, "") })
	err = extractAs(c.Ctx(), archive, string(req.Path), local)
	if bar.Clear(); err != nil {
		return agekeys.WithIdentityHint(fmt.Errorf("restore %s: %w", local, err))
	}
	if archive.Warning != "" {
		c.Out.Warn("%s", termfmt.Printable(archive.Warning))
	}
	if c.WantsStructured() {
		return c.PrintStructured(struct{ Backup, Output string }{b.Name, local})
	}
	c.Out.Line("Restored %s from %s, backed up %s", local, b.Name, c.Out.Since(b.At))
	return nil
}

func checkOutput(local string, replace bool) error {
	if info, err := os.Stat(filepath.Dir(local)); err != nil || !info.IsDir() {
		return fmt.Errorf("%s is not a directory: create it, or choose another -output", filepath.Dir(local))
	}
	switch info, err := os.Lstat(local); {
	case err != nil:
	case info.IsDir():
		return fmt.Errorf("directory %s exists: remove it, or choose another -output", local)
	case !replace:
		return fmt.Errorf("%s exists: add -replace to overwrite it, or choose another -output", local)
	}
	return nil
}

// extractAs gives the archive's file or directory the local name, once the whole archive has arrived. The
// files belong to the caller, and get no privileges: a task must not leave a setuid binary on this host.
func extractAs(ctx context.Context, archive io.Reader, name, local string) error {
	staging, err := os.MkdirTemp(filepath.Dir(local), ".cluster-restore-")
	if err != nil {
		return err
	}
	defer fstree.RemoveAll(staging)
	root, err := fstree.OpenRoot(staging)
	if err != nil {
		return err
	}
	defer root.Close()
	const top = "content"
	staged := func(entry string) (string, error) {
		rest, inside := strings.CutPrefix(path.Join("/", entry)+"/", strings.TrimSuffix(path.Join("/", name), "/")+"/")
		if !inside {
			return "", fmt.Errorf("the node has sent %.200q, which is outside the path", entry)
		}
		return path.Join(top, rest), nil
	}
	x := treecopy.NewExtractor(root)
	err = treecopy.ReadArchive(ctx, archive, func(h *tar.Header, content io.Reader) (err error) {
		if h.Name, err = staged(h.Name); err == nil && h.Typeflag == tar.TypeLink {
			h.Linkname, err = staged(h.Linkname)
		}
		if err != nil || treecopy.IsDevice(h.Typeflag) {
			return err
		}
		treecopy.DropXattrs(h)
		h.Uid, h.Gid, h.Mode = os.Getuid(), os.Getgid(), h.Mode&0o777
		if h.Name == top && h.Typeflag == tar.TypeDir {
			h.Mode |= 0o200 // renaming a directory writes to it
		}
		return x.Extract(h, content)
	})
	if err == nil {
		_, err = io.Copy(io.Discard, archive) // the outcome comes last
	}
	if err == nil {
		err = x.Finish()
	}
	if err != nil {
		return err
	}
	return os.Rename(filepath.Join(staging, top), local)
}
