// This file pins the images of a project to digests.

package deploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/text/registryhost"
	"github.com/cluster/cluster/server/api"
)

// ImageNode returns a node to ask about images: the preferred one unless it is zero, or else one that
// runs the project, or else any ready one.
func (e *Engine) ImageNode(ctx context.Context, preferred cluster.ID) (cluster.ID, error) {
	if !preferred.IsZero() {
		return preferred, nil
	}
	for _, id := range e.JobIDs() {
		allocs, _, err := e.client.JobAllocations(ctx, id, false, e.query())
		if err != nil {
			return cluster.ID{}, err
		}
		if i := slices.IndexFunc(allocs, func(a api.AllocListStub) bool { return a.ClientStatus == cluster.ClientRunning }); i >= 0 {
			return allocs[i].NodeID, nil
		}
	}
	nodes, _, err := e.client.Nodes(ctx, api.Query{})
	for _, n := range nodes {
		if n.Status == cluster.NodeStatusReady && n.Drivers["docker"].Healthy {
			return n.ID, nil
		}
	}
	return cluster.ID{}, cmp.Or(err, errors.New("look up images: no node that runs containers is ready: see `cluster node status`"))
}

// resolveImage returns the image that the name stands for now.
func (e *Engine) resolveImage(ctx context.Context, node cluster.ID, name string, auth *project.RegistryAuth) (project.Image, error) {
	found, err := e.client.ResolveImageWith(ctx, node, e.config.Namespace, name, (*api.RegistryCredentials)(auth))
	if err != nil {
		return project.Image{}, err
	}
	image := project.Image{Reference: name, Volumes: found.Volumes, Ports: found.ExposedPorts, Env: found.EnvNames}
	switch {
	case found.Pushed:
		image.Content = found.Digest
	case found.Digest != "" && !strings.Contains(name, "@"):
		image.Reference += "@" + found.Digest
	}
	return image, nil
}

// findImage returns the pushed image with the name, or nil.
func findImage(images []api.ImageListStub, name string) *api.ImageListStub {
	name = cluster.QualifyImageName(name)
	if i := slices.IndexFunc(images, func(image api.ImageListStub) bool { return image.Name == name }); i >= 0 {
		return &images[i]
	}
	return nil
}

// imageLookup is the result of resolving an image.
type imageLookup struct {
	project.ImageSource
	image project.Image
	err   error
}

// maxImageLookups limits concurrent requests to registries.
const maxImageLookups = 4

func (e *Engine) lookUpImages(ctx context.Context, node cluster.ID, sources []project.ImageSource) []imageLookup {
	lookups := make([]imageLookup, len(sources))
	var group errgroup.Group
	group.SetLimit(maxImageLookups)
	for i, source := range sources {
		group.Go(func() error {
			image, err := e.resolveImage(ctx, node, source.Name, source.Auth)
			lookups[i] = imageLookup{source, image, err}
			return nil
		})
	}
	_ = group.Wait() // the errors are in the lookups
	return lookups
}

// planImages pins the images that have no recorded digest or are always pulled, and plans the builds.
func (p *planner) planImages(ctx context.Context) (err error) {
	p.forgetRemovedImages(ctx)
	var unresolved []project.ImageSource
	for _, source := range p.usedImages() {
		if stays, err := p.staysUnpinned(ctx, source); err != nil {
			return err
		} else if stays {
			continue
		}
		if source.NeedsBuild(p.plan.Record, p.request) {
			p.plan.Builds = append(p.plan.Builds, source)
		} else if source.NeedsLookup(p.plan.Record, p.request) {
			unresolved = append(unresolved, source)
		}
	}
	if len(unresolved)+len(p.plan.Builds) == 0 {
		return nil
	}
	if p.plan.ImageNode, err = p.ImageNode(ctx, p.plan.ImageNode); err != nil {
		return err
	}
	var problems []project.Problem
	for _, l := range p.lookUpImages(ctx, p.plan.ImageNode, unresolved) {
		if l.err != nil && l.Auth != nil && p.request.Unattended {
			features, err := p.jobFeatures(ctx)
			if err != nil {
				return err
			}
			if features.Level >= level3 { // the node has used the credentials, so the failure counts
				l.Auth = nil
			}
		}
		switch _, known := p.plan.Record.Images[l.Name]; {
		case l.err == nil:
			p.plan.Record.Images[l.Name] = l.image
		case !l.CanBuild && !known && l.Auth == nil && p.request.Unattended && !isNotFound(l.err):
			return l.failure()
		case !l.CanBuild:
			problems = append(problems, l.problem(known))
		case !known:
			p.plan.Builds = append(p.plan.Builds, l.ImageSource)
		}
	}
	return p.report(problems...)
}

// staysUnpinned reports whether a job runs an image with its own credentials by its tag, as releases up to
// 0.4.0 deployed it. A pin would restart the job, so it waits for a request to pull.
func (p *planner) staysUnpinned(ctx context.Context, source project.ImageSource) (bool, error) {
	if _, known := p.plan.Record.Images[source.Name]; known || source.Auth == nil || p.request.Pull {
		return false, nil
	}
	job, err := p.deployedJob(ctx, source.Service)
	return job != nil && slices.ContainsFunc(project.JobImages(job), func(i project.Image) bool { return i.Reference == source.Name }), err
}

// forgetRemovedImages completes a Down that was interrupted between removing an image and recording
// that, so that the image is built again. Down removes pinned images only once no job is left.
func (p *planner) forgetRemovedImages(ctx context.Context) {
	record := &p.plan.Record
	if len(record.Pushed) == 0 || len(p.JobIDs()) > 0 {
		return
	}
	if images, _, err := p.client.ImageList(ctx, p.query()); err == nil {
		for _, name := range slices.Clone(record.Pushed) {
			if findImage(images, name) == nil {
				record.ForgetPushed(name)
			}
		}
	}
}

// usedImages returns one source for each image of the selected jobs.
func (p *planner) usedImages() (all []project.ImageSource) {
	for _, j := range p.selected {
		sources := slices.Clone(j.Images)
		for _, service := range j.Services {
			if source, exists := p.bundle.Images[service]; exists {
				sources = append(sources, source)
			}
		}
		for _, source := range sources {
			if !slices.ContainsFunc(all, func(seen project.ImageSource) bool { return seen.Name == source.Name }) {
				all = append(all, source)
			}
		}
	}
	return all
}

// problem describes a failed lookup. pinned means that the record has an earlier result. A task's own
// credentials may work although the lookup fails, because older nodes do not use them for it.
func (l imageLookup) problem(pinned bool) project.Problem {
	p := project.Problem{Code: project.ProblemImage, Service: l.Service, Fatal: isNotFound(l.err) && l.Auth == nil}
	switch {
	case cluster.ReasonOf(l.err) == cluster.ErrorLoginRejected:
		p.Code, p.Text = project.ProblemLoginRejected, l.err.Error()
	case p.Fatal:
		p.Text = fmt.Sprintf("%v. If the image exists only on this host, run `cluster image push %s`; "+
			"if it is private, run `cluster registry login %s`", l.err, cluster.ShellWord(l.Name), registryhost.OfImage(l.Name))
	case pinned:
		p.Text = fmt.Sprintf("cannot look for a newer image, so the service keeps its current one: %v", l.err)
	default:
		p.Text = fmt.Sprintf("cannot look up the image's digest, so nodes use whichever image they find for the tag: %v", l.err)
	}
	return p
}

// failure returns the error of a lookup that a deployment depends on. It has CodeUnavailable unless the
// registry has refused the name or the credentials.
func (l imageLookup) failure() error {
	code := cluster.CodeOf(l.err)
	if !slices.Contains([]cluster.Code{cluster.CodeNotFound, cluster.CodeInvalid, cluster.CodeForbidden}, code) {
		code = cluster.CodeUnavailable
	}
	return cluster.Errorf(code, "cannot look up an image, so nothing was changed: %v", l.err)
}

// PulledImage is an image that Pull has looked up.
type PulledImage struct {
	project.ImageSource
	Changed bool
}

// Pull records what the images' tags stand for now, for the next deployment. An image that cannot be
// looked up is left out of the result, and is an error unless it can be built.
func (e *Engine) Pull(ctx context.Context, sources []project.ImageSource) (pulled []PulledImage, err error) {
	node, err := e.ImageNode(ctx, cluster.ID{})
	if err != nil {
		return nil, err
	}
	var failures []error
	lookups := e.lookUpImages(ctx, node, sources)
	err = e.withLock(ctx, func(ctx context.Context) error {
		for _, l := range lookups {
			if old := e.record.Images[l.Name]; l.err == nil {
				pulled = append(pulled, PulledImage{l.ImageSource, old.Reference != l.image.Reference || old.Content != l.image.Content})
				e.record.Images[l.Name] = l.image
			} else if !l.CanBuild {
				failures = append(failures, fmt.Errorf("pull %s for service %q: %w", l.Name, l.Service, l.err))
			}
		}
		return e.saveRecord(ctx)
	})
	if err == nil && len(failures) > 0 {
		return pulled, &PullError{errors.Join(failures...)}
	}
	return pulled, errors.Join(append(failures, err)...)
}

// PullError means that Pull has recorded all images but those that it could not look up.
type PullError struct{ error }

// Unwrap returns the failed lookups.
func (e *PullError) Unwrap() error { return e.error }
