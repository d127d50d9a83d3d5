// This file looks for newer images of a project.

package projects

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/syncjob"
	"github.com/cluster/cluster/internal/text/registryhost"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/projects/imageupdate"
	"github.com/cluster/cluster/server/internal/registries"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
)

// failingImageInterval is the longest time until a failed image check is repeated.
const failingImageInterval = 30 * time.Minute

// imageCheckGrace is how long image checks may fail before that is a problem.
const imageCheckGrace = 2 * failingImageInterval

// ImageCheckFailure returns the first failure of the last image check, or "", and whether checks have failed
// for long enough to be a problem.
func (p *Project) ImageCheckFailure(now time.Time) (text string, lasts bool) {
	if i := slices.IndexFunc(p.Updates, func(u api.ImageUpdate) bool { return u.Error != "" }); i >= 0 {
		text = p.Updates[i].Image + ": " + p.Updates[i].Error
	} else if i := slices.IndexFunc(p.UncheckedImages, func(u api.UncheckedImage) bool { return u.Failed }); i >= 0 {
		text = p.UncheckedImages[i].Image + ": " + p.UncheckedImages[i].Reason
	}
	return text, text != "" && now.Sub(p.ImagesFailingSince) >= imageCheckGrace
}

// deployedImage is a registry's image that jobs run.
type deployedImage struct {
	api.ImageUpdate // with Image, Services and Digest
	tag             string
	platforms       []string
}

// deployedImages returns the tagged images of the jobs that are not stopped, sorted. It leaves out pushed
// images, and names that a node interpolates. A digest counts only if the cluster has chosen it.
func deployedImages(sn *state.Snapshot, open vars.Open, jobs []*cluster.Job) []*deployedImage {
	all, records := map[string]*deployedImage{}, map[string]project.Record{}
	for _, job := range jobs {
		path := project.RecordPath(job.Meta[cluster.MetaComposeProject])
		if _, read := records[path]; !read {
			records[path] = project.Record{}
			if v, err := vars.Get(sn, open, job.Namespace, path); err == nil && v != nil {
				records[path], _ = project.DecodeRecord(v.Items[recordItem]) // an unreadable one pins nothing
			}
		}
		for _, reference := range imagesOf(job) {
			name, tag, digest := imageupdate.SplitReference(reference)
			if records[path].Images[name].Reference == reference {
				tag = cmp.Or(tag, "latest")
			} else {
				reference, digest = name, ""
			}
			pushed, _ := sn.Image(job.Namespace, cluster.QualifyImageName(name))
			if job.Stop || tag == "" || pushed != nil || strings.Contains(reference, "${") {
				continue
			}
			if all[reference] == nil {
				all[reference] = &deployedImage{ImageUpdate: api.ImageUpdate{Image: name, Digest: digest}, tag: tag}
			}
			image := all[reference]
			image.Services = append(image.Services, serviceName(job))
			for a := range sn.AllocsByJob(job.Namespace, job.ID) {
				if n := sn.Node(a.NodeID); n != nil && a.Occupies() && n.Attributes["cpu.arch"] != "" {
					image.platforms = append(image.platforms, "linux/"+n.Attributes["cpu.arch"])
				}
			}
		}
	}
	var sorted []*deployedImage
	for _, reference := range slices.Sorted(maps.Keys(all)) {
		sorted = append(sorted, all[reference])
	}
	return sorted
}

func imagesOf(job *cluster.Job) (images []string) {
	for i := range job.TaskGroups {
		for _, t := range job.TaskGroups[i].Tasks {
			if image, _ := t.Config["image"].(string); image != "" && t.HasImage() {
				images = append(images, image)
			}
		}
	}
	return sortedSet(images)
}

func sortedSet(list []string) []string { return slices.Compact(slices.Sorted(slices.Values(list))) }

// imageCache shares the results of checks among the projects of a namespace, and remembers which
// registries have asked for a pause. Only one check uses it at a time.
type imageCache struct {
	results map[Key]cachedImage  // by namespace and qualified image name
	paused  map[string]time.Time // by registry
}

type cachedImage struct {
	request api.ImageCheckRequest
	result  api.ImageCheck
	time    time.Time
}

// imageRequest asks about an image for all projects of the namespace that use it.
func imageRequest(namespace string, image *deployedImage, others []*deployedImage) api.ImageCheckRequest {
	r := api.ImageCheckRequest{Namespace: namespace, Image: cluster.QualifyImageName(image.Image), ListTags: imageupdate.IsVersion(image.tag)}
	for _, other := range append(others, image) {
		if cluster.QualifyImageName(other.Image) == r.Image {
			r.Platforms = append(r.Platforms, other.platforms...)
			if other.Digest != "" {
				r.Deployed = append(r.Deployed, other.Digest)
			}
		}
	}
	r.Deployed, r.Platforms = sortedSet(r.Deployed), sortedSet(r.Platforms)
	return r
}

func (c *controller) checkImages(ctx context.Context, d dueCheck) checkResult {
	p, sn := d.project, c.Store.Snapshot()
	result := checkResult{succeeded: true, interval: cmp.Or(p.Settings.Images.Interval, defaultImageInterval)}
	maxAge := result.interval / 2
	if d.requested != nil {
		maxAge = 0
	}
	maxAge = min(maxAge, time.Since(registries.LastLogin(sn, p.Namespace))) // older results lack the login
	_, isProblem := p.ImageCheckFailure(time.Now())
	jobs := JobsByProject(sn, p.Namespace)
	inNamespace := deployedImages(sn, c.Open, slices.Concat(slices.Collect(maps.Values(jobs))...))
	images, found := deployedImages(sn, c.Open, jobs[p.Key]), map[*deployedImage]api.ImageCheck{}
	for _, image := range images {
		if image.Digest == "" && !imageupdate.IsVersion(image.tag) {
			continue // there is nothing to compare
		}
		found[image] = c.checkImage(ctx, c.withCredentials(imageRequest(p.Namespace, image, inNamespace), sn, jobs[p.Key]), image.Digest, maxAge)
		if found[image].Error != "" {
			result.succeeded, result.interval = false, min(result.interval, failingImageInterval)
		} else if found[image].TagsError != "" && !isProblem { // a list that stays too long takes many requests each time
			result.interval = min(result.interval, failingImageInterval)
		}
	}
	if ctx.Err() == nil {
		c.store(ctx, d, func(e *Edit) {
			before, _ := e.ImageCheckFailure(e.Now)
			e.noteImages(images, found)
			e.UncheckedImages = uncheckedImages(sn, c.Open, jobs[p.Key], images, found)
			if failure, _ := e.ImageCheckFailure(e.Now); failure == "" {
				e.ImagesFailingSince = time.Time{}
			} else if before == "" {
				e.ImagesFailingSince = e.Now
			}
		})
	}
	return result
}

// checkImage returns a result that covers the digest, and is at most maxAge old.
func (c *controller) checkImage(ctx context.Context, r api.ImageCheckRequest, digest string, maxAge time.Duration) (result api.ImageCheck) {
	cache, key, now := &c.images, Key{r.Namespace, r.Image}, time.Now()
	if cache.results == nil {
		cache.results, cache.paused = map[Key]cachedImage{}, map[string]time.Time{}
	}
	maps.DeleteFunc(cache.results, func(_ Key, old cachedImage) bool { return now.Sub(old.time) > defaultImageInterval })
	if cache.results[key].result.TagsError != "" {
		maxAge = min(maxAge, failingImageInterval/2)
	}
	if old, ok := cache.results[key]; ok && now.Sub(old.time) < maxAge &&
		(digest == "" || digest == old.result.Digest || slices.Contains(old.request.Deployed, digest)) {
		return old.result
	}
	registry := registryhost.OfImage(r.Image)
	if until := cache.paused[registry]; until.After(now) {
		return api.ImageCheck{Error: "registry " + registry + " limits requests until " + until.UTC().Format("2006-01-02 15:04 UTC")}
	}
	nodes, err := imageNodes(c.Store.Snapshot(), r.Namespace)
	if err == nil {
		nodes = preferLoginNodes(nodes, &r)
		err = c.callNode(ctx, nodes, r.Image, api.NodeImageCheck, r, &result)
	}
	switch {
	case err != nil:
		return api.ImageCheck{Error: err.Error()}
	case result.Error == "":
		cache.results[key] = cachedImage{r, result, now}
	case result.RetryAfter > 0:
		cache.paused[registry] = now.Add(min(result.RetryAfter, maxRetryAfter))
	}
	return result
}

// noteImages replaces the project's updates. A failed check keeps what an earlier one has found.
func (e *Edit) noteImages(images []*deployedImage, found map[*deployedImage]api.ImageCheck) {
	var updates []api.ImageUpdate
	for _, image := range images {
		u, result := image.ImageUpdate, found[image]
		var old api.ImageUpdate
		if i := slices.IndexFunc(e.Updates, func(o api.ImageUpdate) bool { return o.Image == u.Image && o.Digest == u.Digest }); i >= 0 {
			old = e.Updates[i]
		}
		if result.Error != "" {
			u.NewDigest, u.Since, u.NewTag, u.Error = old.NewDigest, old.Since, old.NewTag, cleanText(result.Error)
		} else {
			var constraints []string
			for _, service := range u.Services {
				if text := e.Settings.Images.Versions[service]; text != "" {
					constraints = append(constraints, text)
				}
			}
			if result.TagsError != "" {
				result.Tags = append(slices.Clip(result.Tags), old.NewTag)
			}
			u.NewTag = cleanText(imageupdate.NewestTag(image.tag, result.Tags, constraints))
		}
		if slices.Contains(result.Outdated, u.Digest) {
			if u.NewDigest, u.Since = result.Digest, e.Now; old.NewDigest == u.NewDigest {
				u.Since = old.Since
			}
		}
		if u.Attempted = slices.Contains(e.TriedDigests, u.NewDigest); u.NewDigest+u.NewTag+u.Error != "" {
			updates = append(updates, u)
		}
	}
	e.Updates = updates
}

// runningDigests returns those of the digests, by image, that a job of the project has.
func (e *Edit) runningDigests(digests map[string]string) map[string]string {
	running := map[string]string{}
	for _, job := range Jobs(e.sn, e.Key) {
		for _, reference := range imagesOf(job) {
			if name, _, digest := imageupdate.SplitReference(reference); digest != "" && digests[name] == digest {
				running[name] = digest
			}
		}
	}
	return running
}

// noteTried keeps digests from being applied automatically again, so that their rollback holds.
func (e *Edit) noteTried(digests map[string]string) {
	for _, image := range slices.Sorted(maps.Keys(digests)) {
		e.TriedDigests = keepLast(e.TriedDigests, digests[image], maxTriedDigests)
	}
	for i := range e.Updates {
		e.Updates[i].Attempted = slices.Contains(e.TriedDigests, e.Updates[i].NewDigest)
	}
}

// imageNodes returns the nodes that can check a namespace's images. Unlike runs, that needs no container.
func imageNodes(sn *state.Snapshot, namespace string) ([]*cluster.Node, error) {
	capable, err := capableNodes(sn, namespace, false)
	if err == nil {
		return capable, nil
	}
	for n := range sn.Nodes() {
		if _, current := n.Drivers[syncjob.Driver]; current && n.Status == cluster.NodeStatusReady && n.Drivers["docker"].Healthy {
			return []*cluster.Node{n}, nil
		}
	}
	return nil, err
}
