// This file implements the page that browses a volume's current files, and the download of one.

package ui

import (
	"archive/tar"
	"io"
	"net/http"
	"net/url"
	"path"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/filetree"
	"github.com/cluster/cluster/internal/lists"
)

// volumeFilesPage lists a directory of a volume or of its backup. An encrypted backup is browsed with a form
// instead of links, because every request needs the identity, and no page or URL may contain it.
type volumeFilesPage struct {
	Address, Name string // of the volume
	Backup        string // "" for the current files
	Path          string
	Encrypted     bool
	Listed        bool   // false while the identity is missing or wrong
	Error         string // why the identity was refused
	Parent        string // "" at the top
	Entries       []volumeFileRow
	All           int
	Prev, Next    string
}

type volumeFileRow struct {
	Name, Size string
	Address    string // "" if it can be neither listed nor downloaded
	ModTime    int64
}

func directoriesFirst(files []filetree.File) []filetree.File {
	lists.SortStable(files, func(a, b filetree.File) int { return lists.CompareBool(b.IsDir(), a.IsDir()) })
	return files
}

// addEntries takes a function that returns the URL of the page "files" or "download" for a name.
func (p *volumeFilesPage) addEntries(files []filetree.File, link func(page string, name filetree.Name) string) {
	for _, f := range files {
		row := volumeFileRow{Name: path.Base(string(f.Name)), ModTime: f.ModTime}
		switch f.Type {
		case tar.TypeDir:
			row.Name, row.Address = row.Name+"/", link("files", f.Name)
		case tar.TypeReg:
			row.Size, row.Address = formatSize(f.Size), link("download", f.Name)
		case tar.TypeSymlink:
			row.Size = "symbolic link"
		}
		p.Entries = append(p.Entries, row)
	}
}

// orBackup returns a handler that calls inBackup if the request names a backup, and otherwise current.
func orBackup(current, inBackup func(*pageRequest) error) func(*pageRequest) error {
	return func(v *pageRequest) error {
		if v.URL.Query().Has("backup") {
			return inBackup(v)
		}
		return current(v)
	}
}

func showVolumeFiles(v *pageRequest) error {
	view, req, err := v.backupRequest()
	if err != nil {
		return err
	}
	ctx, cancel := v.withTimeout()
	defer cancel()
	at := parsePageNumber(v.URL.Query().Get("page"))
	dir, err := v.VolumeDirectory(ctx, view.ID, string(req.Path), at*filetree.MaxDirectoryFiles)
	if err != nil {
		return err
	}
	p := volumeFilesPage{Address: volumeURL(view.ID), Name: view.Name, Path: path.Join("/", string(req.Path)), Listed: true, All: dir.Total}
	link := func(page string, name filetree.Name) string {
		return p.Address + "/" + page + "?path=" + url.QueryEscape(string(name))
	}
	if req.Path != "." {
		p.Parent = link("files", req.Path.Dir())
	}
	if at > 0 {
		p.Prev = pageURL(v.URL, at-1)
	}
	if (at+1)*filetree.MaxDirectoryFiles < dir.Total {
		p.Next = pageURL(v.URL, at+1)
	}
	p.addEntries(directoriesFirst(dir.Files), link)
	return v.render("volume_files", pageInfo{title: p.Path + " in " + view.Name, section: "volumes"}, p)
}

// downloadVolumeFile streams a file as an attachment, so that the browser never renders or runs it.
func downloadVolumeFile(v *pageRequest) error {
	id, err := cluster.ParseID(v.PathValue("volume"))
	if err != nil {
		return err
	}
	client, err := v.streamingClient()
	if err != nil {
		return err
	}
	name := v.URL.Query().Get("path")
	body, err := client.VolumeFile(v.Context(), id, name)
	if err != nil {
		return err
	}
	defer body.Close()
	w := &downloadWriter{ResponseWriter: v.w, name: path.Base(name)}
	w.WriteHeader(http.StatusOK)
	if _, err := io.Copy(w, body); err != nil {
		panic(http.ErrAbortHandler) // a partial file must not look complete
	}
	return nil
}
