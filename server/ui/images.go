// This file implements the page of pushed images.

package ui

import (
	"cmp"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

type imageListPage struct {
	Images     []imageRow
	All        int  // before filtering
	Namespaces bool // the images are in several namespaces, or not in the default one
	MayRemove  bool // some image on the page
	Find       string
	Here       string // the URL that the script polls, because images have no events
	Prev, Next string // URLs of the adjacent pages, or ""
	Notice     string
}

type imageRow struct {
	Namespace, Name string
	ShortName       string
	ID              string // the first digits, as `docker images` shows them
	Architecture    string
	Size            string
	Pushed          int64
	Available       bool
	Holders         []imageHolder
	MayRemove       bool
}

// imageHolder is a node that stores an image.
type imageHolder struct {
	ID        cluster.ID
	Name      string
	State     string // "" if it has the whole image and is up
	Condition cluster.Condition
}

const imagesPerPage = 50

func showImages(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	images, _, err := v.ImageList(ctx, api.Query{Stale: true, Namespace: cluster.AllNamespaces})
	if err != nil {
		return err
	}
	p := imageListPage{All: len(images), Find: v.filterText(), Here: v.URL.RequestURI()}
	if v.URL.Query().Get("done") == "removed" {
		p.Notice = "The image was removed."
	}
	p.Namespaces = slices.ContainsFunc(images, func(i api.ImageListStub) bool { return i.Namespace != cluster.DefaultNamespace })
	images = slices.DeleteFunc(images, func(i api.ImageListStub) bool { return !hasText(p.Find, i.ShortName(), i.Namespace, i.ID) })
	lists.Sort(images, func(a, b api.ImageListStub) int {
		return cmp.Or(strings.Compare(a.Repository(), b.Repository()), strings.Compare(a.Namespace, b.Namespace), cmp.Compare(b.PushTime, a.PushTime))
	})
	images, p.Prev, p.Next = paginate(images, imagesPerPage, parsePageNumber(v.URL.Query().Get("page")), v.URL)
	names := v.nodeNamesByID(ctx) // without them, holders are shown by ID
	maySubmit := map[string]bool{}
	for i := range images {
		row := newImageRow(&images[i], names)
		if _, known := maySubmit[row.Namespace]; !known {
			maySubmit[row.Namespace], _ = v.May(ctx, api.SubmitJob, row.Namespace, "")
		}
		row.MayRemove = maySubmit[row.Namespace]
		p.Images, p.MayRemove = append(p.Images, row), p.MayRemove || row.MayRemove
	}
	return v.render("images", pageInfo{title: "Images", section: "images"}, p)
}

func newImageRow(image *api.ImageListStub, nodeNames map[cluster.ID]string) imageRow {
	digits := strings.TrimPrefix(image.ID, "sha256:")
	row := imageRow{Namespace: image.Namespace, Name: image.Name, ShortName: image.ShortName(), ID: digits[:min(12, len(digits))],
		Architecture: image.Architecture, Size: formatBytes(float64(image.Size())), Pushed: image.PushTime, Available: image.Available()}
	for _, h := range image.Holders {
		holder := imageHolder{ID: h.NodeID, Name: cmp.Or(nodeNames[h.NodeID], h.NodeID.Short()), Condition: cluster.ConditionHealthy}
		if slices.Contains(image.DownHolders, h.NodeID) {
			holder.State, holder.Condition = "down", cluster.ConditionUnhealthy
		} else if !h.Whole {
			holder.State, holder.Condition = "copying", cluster.ConditionChanging
		}
		row.Holders = append(row.Holders, holder)
	}
	return row
}

func removeImage(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	if err := v.DeleteImage(ctx, v.PostFormValue("namespace"), v.PostFormValue("image"), v.PostFormValue("force") == "true"); err != nil {
		return err
	}
	return v.redirect("/ui/images?done=removed")
}
