// This file implements the routes for pushed images.

package web

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/scheduler"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/unused"
	"github.com/cluster/cluster/server/state"
)

func (h *apiHandler) imageEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.ImagesList:     {read: listImages, run: aboutNamespace},
		api.ImagePush:      {write: h.pushImage, audit: "push image", run: aboutImage},
		api.ImageDelete:    {write: h.deleteImage, audit: "remove image", run: aboutImage},
		api.ImagePartWrite: {node: h.nodeOfQuery, unaudited: true, run: aboutNamespace},
		api.ImagePartRead:  {node: h.nodeOfImagePart, run: aboutImage},
		api.ImageResolve:   {node: h.nodeOfImageName, run: aboutNamespace},
		api.ImageUsageRead: {node: h.nodeOfQuery},
		api.ImagePrune:     {node: h.nodeOfQuery, audit: "prune images"},
		api.NodeImageParts: {node: h.nodeOfQuery},
		api.SelfImages:     {read: h.readOwnImages},
		api.SelfImageNote:  {write: h.updateImageHolder},
		api.SelfImage:      {read: resolveImage},
		api.SelfImageUse:   {read: checkImageAccess},
		api.SelfImageLike:  {read: listSimilarImages},

		api.NodeStandbyImages: {node: h.nodeOfQuery},
		api.SelfServiceImage:  {read: h.readServiceImage},
	}
}

// imageResource returns the ACL resource of an image. A token limited to one job may push images
// named after it: registry.example/shop/web:1 belongs to the job "web".
func imageResource(namespace, name string) acl.Resource {
	repository, _, _ := strings.Cut(path.Base(name), ":")
	return acl.Resource{Namespace: namespace, Job: repository}
}

func listImages(r *request, sn *state.Snapshot) (readResult, error) {
	return readResult{[]state.Key{state.ImagesKey(), state.TableKey(state.Nodes)}, func(api.Meta) (any, error) {
		all := []api.ImageListStub{}
		for image := range sn.Images(r.namespace) {
			if r.canList(imageResource(image.Namespace, image.Name)) {
				all = append(all, api.ImageListStub{PushedImage: *image, DownHolders: downHolders(sn, image)})
			}
		}
		return all, nil
	}}, nil
}

// pushImage records an image once a node has all its parts. Until then it reports how much the node
// has.
func (h *apiHandler) pushImage(r *request) (writeResult, error) {
	var req api.ImagePushRequest
	if err := r.decode("image", &req); err != nil {
		return writeResult{}, err
	}
	image := req.Image
	image.Namespace, image.Name, image.Holders = r.namespace, r.arg, nil
	if r.namespace == cluster.AllNamespaces {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "push image %q: specify a single namespace", image.Name)
	}
	if err := image.Check(); err != nil {
		return writeResult{}, err
	}
	return h.retryOnConflict(func(sn *state.Snapshot) (writeResult, error) {
		image.Holders = nil
		target, have, err := h.chooseImageNode(r.Context(), sn, &image, req.NodeID)
		if err != nil {
			return writeResult{}, err
		}
		response := api.ImagePushResponse{NodeID: target, NodeName: h.nodeName(target), Have: have}
		for i, p := range image.Parts {
			if have != nil && have[i] < p.Size {
				return writeResult{value: response}, nil
			}
		}
		before, err := sn.Image(image.Namespace, image.Name)
		if err != nil {
			return writeResult{}, err
		}
		if before == nil || before.ID != image.ID {
			response.Older = jobsRunningImage(r, sn, &image)
		}
		image.PushTime = h.Core.Time().UnixNano()
		if have != nil {
			image.Holders = []cluster.ImageHolder{{NodeID: target, Whole: true}}
		}
		swap, err := sn.PutImage(&image)
		if err != nil {
			return writeResult{}, err
		}
		swaps := []state.MetaSwap{swap}
		// Without knowing what is in use, nothing is removed. The problem image-limit remains as a warning.
		if old, _ := unused.ReplacedTag(sn, h.variables.keys.Open, &image); old != nil {
			swaps, response.Removed = append(swaps, sn.DropImage(old.Namespace, old.Name)), old.ShortName()
			r.auditObject(image.Namespace, image.Name+", replacing "+old.Name)
		}
		result, err := h.applySwap(r, swaps...)
		response.Image = &image
		return writeResult{response, result.Index}, err
	})
}

// jobsRunningImage returns the jobs that the caller may read and that run tasks with the image's
// name. Batch jobs are left out, because they finish by themselves.
func jobsRunningImage(r *request, sn *state.Snapshot, image *cluster.PushedImage) (jobs []string) {
	for job := range sn.Jobs(image.Namespace, "") {
		if job.IsBatch() || !r.authorizer.May(api.ReadJob, acl.Resource{Namespace: job.Namespace, Job: job.ID}) {
			continue
		}
		for a := range sn.AllocsByJob(job.Namespace, job.ID) {
			if a.ClientStatus == cluster.ClientRunning && !a.ServerTerminal() && image.RunBy(a.Job) {
				jobs = append(jobs, job.ID)
				break
			}
		}
	}
	return jobs
}

// chooseImageNode returns the node that receives an image's parts, and how many bytes of each it
// has. If the namespace already has the same image under any name, its holders are reused and have
// is nil.
func (h *apiHandler) chooseImageNode(ctx context.Context, sn *state.Snapshot, image *cluster.PushedImage, before cluster.ID) (target cluster.ID, have []int64, err error) {
	count, known := 0, false
	for other := range sn.Images(cluster.AllNamespaces) {
		count++
		known = known || other.Namespace == image.Namespace && other.Name == image.Name
		if other.Namespace != image.Namespace || other.ID != image.ID || !slices.Equal(other.Parts, image.Parts) || len(image.Holders) > 0 {
			continue
		}
		for _, holder := range other.Holders {
			if n := sn.Node(holder.NodeID); n != nil && n.Status == cluster.NodeStatusReady && holder.Whole {
				target, image.Holders = n.ID, other.Holders
			}
		}
	}
	if count >= cluster.MaxImages && !known {
		return target, nil, cluster.Errorf(cluster.CodeRejected, "push image %q: the limit of %d images is reached: remove some with `cluster prune` or `cluster image remove`", image.Name, count)
	}
	if !target.IsZero() {
		return target, nil, nil
	}
	candidates := scheduler.ImageCandidates(image, slices.Collect(sn.Nodes()))
	if len(candidates) == 0 {
		return target, nil, cluster.Errorf(cluster.CodeRejected, "push image %q: no node can store it: this requires a client that is ready, not draining, and on this version: see `cluster node status`", image.Name)
	}
	stored := storedBytes(sn, image)
	slices.SortStableFunc(candidates, func(a, b *cluster.Node) int { // prefer the node that already has some parts
		switch before {
		case a.ID:
			return -1
		case b.ID:
			return 1
		}
		return cmp.Compare(stored[b.ID], stored[a.ID])
	})
	const limit = 3
	for _, n := range candidates[:min(limit, len(candidates))] {
		if have, err = h.imageParts(ctx, n.ID, image); err == nil {
			return n.ID, have, nil
		}
	}
	return target, nil, cluster.Errorf(cluster.CodeUnavailable, "push image %q: no node that can store it is reachable: %w", image.Name, err)
}

// storedBytes returns how much of an image each node already has from other images of its namespace.
func storedBytes(sn *state.Snapshot, image *cluster.PushedImage) map[cluster.ID]int64 {
	holders := map[cluster.ImagePart]map[cluster.ID]bool{}
	for _, part := range image.Parts {
		holders[part] = map[cluster.ID]bool{}
	}
	stored := map[cluster.ID]int64{}
	for other := range sn.Images(image.Namespace) {
		for _, part := range other.Parts {
			for _, holder := range other.Holders {
				if counted := holders[part]; counted != nil && holder.Whole && !counted[holder.NodeID] {
					counted[holder.NodeID] = true
					stored[holder.NodeID] += part.Size
				}
			}
		}
	}
	return stored
}

// imagePartsTimeout limits the request of imageParts.
const imagePartsTimeout = 10 * time.Second

// imageParts asks a node how much it has of each part of an image.
func (h *apiHandler) imageParts(ctx context.Context, node cluster.ID, image *cluster.PushedImage) (have []int64, err error) {
	ctx, cancel := context.WithTimeout(ctx, imagePartsTimeout)
	defer cancel()
	text, err := json.Marshal(image)
	if err == nil {
		err = CallNode(ctx, h.ID, node, h.Reach, http.MethodPut, api.NodeImageParts.Path+"?node_id="+node.String(), text, &have)
	}
	if err == nil && len(have) != len(image.Parts) {
		err = cluster.Errorf(cluster.CodeInternal, "node %s reported the status of %d parts, expected %d", node, len(have), len(image.Parts))
	}
	return have, err
}

// deleteImage removes an image. An image that a job uses requires ?force, because the job could not
// restart.
func (h *apiHandler) deleteImage(r *request) (writeResult, error) {
	force, err := r.boolParam("force")
	if err != nil {
		return writeResult{}, err
	}
	return h.writeOnce(r, func(sn *state.Snapshot) (writeResult, error) {
		swap := sn.DropImage(r.namespace, r.arg)
		if swap.Old == nil {
			return writeResult{}, cluster.Errorf(cluster.CodeNotFound, "remove image: %.400q was not pushed to namespace %q: `cluster image list` shows the pushed images", r.arg, r.namespace)
		}
		if image, err := sn.Image(r.namespace, r.arg); err == nil && !force {
			for job := range sn.Jobs(r.namespace, "") {
				if !image.UsedBy(job) || job.IsBatch() && job.Status == cluster.JobStatusDead { // it will not start again
					continue
				}
				user := fmt.Sprintf("job %q", job.ID)
				if !r.authorizer.May(api.ReadJob, acl.Resource{Namespace: job.Namespace, Job: job.ID}) {
					user = "a job that you may not read"
				}
				return writeResult{}, cluster.Errorf(cluster.CodeRejected, "remove image %q: %s uses it and could not restart without it: stop that job first, or pass -force", r.arg, user)
			}
		}
		result, err := h.applySwap(r, swap)
		return writeResult{index: result.Index}, err
	})
}

// deleteNamespaceImages removes the images of a deleted namespace.
func (h *apiHandler) deleteNamespaceImages(ctx context.Context, namespace string) error {
	_, err := h.retryOnConflict(func(sn *state.Snapshot) (writeResult, error) {
		var swaps []state.MetaSwap
		for image := range sn.Images(namespace) {
			swaps = append(swaps, sn.DropImage(namespace, image.Name))
		}
		if len(swaps) == 0 {
			return writeResult{}, nil
		}
		_, err := h.Core.Apply(ctx, &state.SwapMeta{At: time.Now().UnixNano(), Swaps: swaps})
		return writeResult{}, err
	})
	return err
}

// readOwnImages returns the images that the calling node must store.
func (h *apiHandler) readOwnImages(r *request, sn *state.Snapshot) (readResult, error) {
	epoch := h.reconcileEpoch(r)
	return readResult{[]state.Key{state.ImagesKey()}, func(meta api.Meta) (any, error) {
		response := api.SelfImagesResponse{Epoch: epoch, Index: meta.Index, Images: []cluster.PushedImage{}}
		for image := range sn.Images(cluster.AllNamespaces) {
			if isImageHolder(image, r.caller.Node) {
				response.Images = append(response.Images, *image)
			}
		}
		return response, nil
	}}, nil
}

func isImageHolder(image *cluster.PushedImage, node cluster.ID) bool {
	return slices.ContainsFunc(image.Holders, func(h cluster.ImageHolder) bool { return h.NodeID == node })
}

// updateImageHolder records whether the calling node has a complete copy of an image.
func (h *apiHandler) updateImageHolder(r *request) (writeResult, error) {
	var req api.SelfImageRequest
	if err := r.decode("image", &req); err != nil {
		return writeResult{}, err
	}
	return h.retryOnConflict(func(sn *state.Snapshot) (writeResult, error) {
		image, err := sn.Image(req.Namespace, req.Name)
		if err != nil || image == nil || image.ID != req.ID {
			return writeResult{value: noBody{}}, err
		}
		i := slices.IndexFunc(image.Holders, func(h cluster.ImageHolder) bool { return h.NodeID == r.caller.Node })
		if i < 0 || image.Holders[i].Whole == req.Whole {
			return writeResult{value: noBody{}}, nil
		}
		image.Holders[i].Whole = req.Whole
		swap, err := sn.PutImage(image)
		if err != nil {
			return writeResult{}, err
		}
		result, err := h.applySwap(r, swap)
		return writeResult{noBody{}, result.Index}, err
	})
}

// canReadImages reports whether a node may read a namespace's images: it has an allocation of the
// namespace, or holds one of its images.
func canReadImages(sn *state.Snapshot, node cluster.ID, namespace string) bool {
	for image := range sn.Images(namespace) {
		if isImageHolder(image, node) {
			return true
		}
	}
	return runsNamespace(sn, node, namespace)
}

// runsNamespace reports whether a node has a live allocation of the namespace.
func runsNamespace(sn *state.Snapshot, node cluster.ID, namespace string) bool {
	for a := range sn.AllocsByNode(node) {
		if a.Namespace() == namespace && a.Occupies() {
			return true
		}
	}
	return false
}

// resolveImage returns the pushed image that a name refers to, for a node's tasks.
func resolveImage(r *request, sn *state.Snapshot) (readResult, error) {
	namespace, name := r.query.Get("of"), r.query.Get("image")
	image, err := sn.Image(namespace, name)
	if err != nil {
		return readResult{}, err
	}
	if image != nil && !canReadImages(sn, r.caller.Node, namespace) {
		return readResult{}, cluster.Errorf(cluster.CodeForbidden, "Permission denied: no allocation of namespace %.128q runs on node %s, so the node may not read its images", namespace, r.caller.Node)
	}
	return staticResult(image, state.ImagesKey()), nil
}

// listSimilarImages returns the namespace's images with similar names. The list is empty for a node
// that may not read them.
func listSimilarImages(r *request, sn *state.Snapshot) (readResult, error) {
	namespace, names := r.query.Get("of"), []string{}
	if namespace != cluster.AllNamespaces && canReadImages(sn, r.caller.Node, namespace) {
		names = append(names, cluster.ImagesLike(r.query.Get("image"), sn.Images(namespace))...)
	}
	return staticResult(names, state.ImagesKey()), nil
}

// checkImageAccess tells an image holder whether another node may read a namespace's images.
func checkImageAccess(r *request, sn *state.Snapshot) (readResult, error) {
	other, err := cluster.ParseID(r.query.Get("for"))
	if err != nil {
		return readResult{}, err
	}
	return staticResult(api.SelfImageUseResponse{May: canReadImages(sn, other, r.query.Get("of"))}, state.ImagesKey()), nil
}

// nodeName returns the node's name, or else its short ID.
func (h *apiHandler) nodeName(id cluster.ID) string {
	if n := h.Core.Snapshot().Node(id); n != nil && n.Name != "" {
		return n.Name
	}
	return id.Short()
}
