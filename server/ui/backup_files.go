// This file implements the page that browses a volume's backup, and the download of a file in it.

package ui

import (
	"bytes"
	"cmp"
	"encoding/json"
	"net/http"
	"net/url"
	"path"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/filetree"
	"github.com/cluster/cluster/server/api"
)

// backupRequest reads the volume, and the parameters of both handlers.
func (pr *pageRequest) backupRequest() (*api.VolumeView, api.BackupReadRequest, error) {
	req := api.BackupReadRequest{Backup: pr.FormValue("backup"), Identity: strings.TrimSpace(pr.PostFormValue("identity")),
		Path: filetree.Name(cmp.Or(path.Clean("/" + pr.FormValue("path"))[1:], "."))}
	id, err := cluster.ParseID(pr.PathValue("volume"))
	if err != nil {
		return nil, req, err
	}
	ctx, cancel := pr.withTimeout()
	defer cancel()
	view, _, err := pr.Volume(ctx, id, api.Query{Stale: true})
	return view, req, err
}

// showBackupFiles has no timeout, because a node may have to read a whole archive.
func showBackupFiles(v *pageRequest) error {
	view, req, err := v.backupRequest()
	if err != nil {
		return err
	}
	p := volumeFilesPage{Address: volumeURL(view.ID), Name: view.Name, Backup: req.Backup, Path: path.Join("/", string(req.Path))}
	link := func(page string, name filetree.Name) string {
		return p.Address + "/" + page + "?" + url.Values{"backup": {req.Backup}, "path": {string(name)}}.Encode()
	}
	files, err := v.BackupFiles(v.Context(), view.Namespace, view.Name, req, nil)
	p.Listed, p.Encrypted = err == nil, req.Identity != "" || cluster.ReasonOf(err) == cluster.ErrorIdentityRequired
	switch {
	case err != nil && req.Identity != "":
		p.Error = err.Error()
	case err != nil && !p.Encrypted:
		return err
	case req.Path != "." && !p.Encrypted:
		p.Parent = link("files", req.Path.Dir())
	}
	files = directoriesFirst(files)
	if p.All = len(files); !p.Encrypted {
		files, p.Prev, p.Next = paginate(files, filesPerPage, parsePageNumber(v.URL.Query().Get("page")), v.URL)
	}
	p.addEntries(files, link)
	return v.render("volume_files", pageInfo{title: p.Path + " in a backup of " + view.Name, section: "volumes", namespace: view.Namespace}, p)
}

// downloadBackupFile streams a file as an attachment, so that the browser never renders or runs it.
func downloadBackupFile(v *pageRequest) error {
	view, req, err := v.backupRequest()
	if err != nil {
		return err
	}
	body, err := json.Marshal(req)
	if err != nil {
		return err
	}
	target := api.BackupFileRead.URL(view.Name) + "?namespace=" + url.QueryEscape(view.Namespace)
	request, err := http.NewRequest(http.MethodPut, target, bytes.NewReader(body))
	if err != nil {
		return err
	}
	if v.token != "" {
		request.Header.Set(api.HeaderToken, v.token)
	}
	v.serve(v.Context(), &downloadWriter{ResponseWriter: v.w, name: path.Base(string(req.Path))}, request)
	return nil
}
