// This file pins the images of a Compose project to digests, and implements `cluster compose pull`.

package composecmd

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/filetree"
	"github.com/cluster/cluster/cmd/internal/transfer"
	"github.com/cluster/cluster/jobspec/compose"
	"github.com/cluster/cluster/server/api"
)

func composePull(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "pull", Short: "look up the newest images of the services' tags", Args: "[SERVICE…]", MaxArgs: -1,
		Long: "A service keeps the image digest of its last `up`, also when it moves to another node. This\n" +
			"command records the current digests, and the next `up` replaces the services whose image has\n" +
			"changed. Nodes download the layers then.",
		Example: "cluster compose pull && cluster compose up",
		Flags:   composeFlags(&cli.BoolFlag{Name: "quiet", Aliases: []string{"q"}, Usage: "print only errors"}),
		Run:     pullProject,
	})
}

func pullProject(c *cli.Context) error {
	p, err := openProject(c, composeOptions(c, c.Args().Slice()...))
	if err != nil {
		return err
	}
	node, err := p.imageNode(nil)
	if err != nil {
		return err
	}
	var failures []error
	for _, s := range p.namedServices() {
		if s.Image == "" {
			continue
		}
		image, err := p.resolveImage(node, s.Image)
		old, known := p.record.Images[s.Image]
		outcome := "is up to date"
		switch {
		case err != nil && s.Build != nil:
			continue
		case err != nil:
			failures = append(failures, fmt.Errorf("pull %s for service %q: %w", s.Image, s.Name, err))
			continue
		case !known || old.Reference != image.Reference || old.Content != image.Content:
			outcome = "has a new image, which the next `cluster compose up` deploys"
		}
		p.record.Images[s.Image] = image
		if !c.Bool("quiet") {
			c.Out.Line("%s: %s %s", s.Name, s.Image, outcome)
		}
	}
	return errors.Join(append(failures, p.saveRecord())...)
}

// namedServices returns the services that the arguments name, or else all enabled ones.
func (p *composeProject) namedServices() (all []types.ServiceConfig) {
	for _, name := range p.source.ServiceNames() {
		if p.NArg() == 0 || slices.Contains(p.Args().Slice(), name) {
			all = append(all, p.source.Services[name])
		}
	}
	return all
}

// imageNode returns a node to ask about images: one that a plan has chosen, or else any ready one.
func (p *composeProject) imageNode(chosen []cluster.ID) (cluster.ID, error) {
	if len(chosen) > 0 {
		return chosen[0], nil
	}
	for _, id := range p.ownJobIDs() {
		allocs, _, err := p.client.JobAllocations(p.Ctx(), id, false, p.query())
		if err != nil {
			return cluster.ID{}, err
		}
		if i := slices.IndexFunc(allocs, func(a api.AllocListStub) bool { return a.ClientStatus == cluster.ClientRunning }); i >= 0 {
			return allocs[i].NodeID, nil
		}
	}
	nodes, _, err := p.client.Nodes(p.Ctx(), api.Query{})
	if i := slices.IndexFunc(nodes, func(n api.NodeListStub) bool {
		return n.Status == cluster.NodeStatusReady && n.Drivers["docker"].Healthy
	}); i >= 0 {
		return nodes[i].ID, nil
	}
	return cluster.ID{}, cmp.Or(err, errors.New("look up images: no node that runs containers is ready: see `cluster node status`"))
}

// resolveImage returns the image that the name stands for now.
func (p *composeProject) resolveImage(node cluster.ID, name string) (compose.Image, error) {
	found, err := p.client.ResolveImage(p.Ctx(), node, p.namespace, name)
	if err != nil {
		return compose.Image{}, err
	}
	image := compose.Image{Reference: name, Volumes: found.Volumes, Ports: found.ExposedPorts}
	switch {
	case found.Pushed:
		image.Content = found.Digest
	case found.Digest != "" && !strings.Contains(name, "@"):
		image.Reference += "@" + found.Digest
	}
	return image, nil
}

// imageLookup is the lookup of one image, and the first service that uses it.
type imageLookup struct {
	service types.ServiceConfig
	image   compose.Image
	err     error
}

// maxImageLookups limits concurrent requests to registries.
const maxImageLookups = 4

// resolveImages pins the images that have no recorded digest or are always pulled, and builds those
// that are missing.
func (d *composeDeployer) resolveImages() error {
	if d.Bool("build") && d.Bool("no-build") {
		return errors.New("--build and --no-build contradict each other: omit one")
	}
	var lookups []*imageLookup
	var builds []types.ServiceConfig
	for _, s := range d.imageUsers() {
		name := compose.ImageName(d.name, s)
		old, known := d.record.Images[name]
		switch {
		case s.Build != nil && (d.Bool("build") || s.PullPolicy == types.PullPolicyBuild):
			builds = append(builds, s)
		case s.Build != nil && (known || s.Image == "") && !slices.Contains(d.record.Pushed, old.Reference) && old.Reference != name && !strings.Contains(old.Reference, "@"):
			builds = append(builds, s)
		case !known, s.Image != "" && (d.String("pull") == "always" || s.PullPolicy == types.PullPolicyAlways || old.Content != ""):
			lookups = append(lookups, &imageLookup{service: s})
		}
	}
	if len(lookups)+len(builds) == 0 {
		return nil
	}
	node, err := d.imageNode(d.nodes)
	if err != nil {
		return err
	}
	var group errgroup.Group
	group.SetLimit(maxImageLookups)
	for _, l := range lookups {
		group.Go(func() error {
			l.image, l.err = d.resolveImage(node, compose.ImageName(d.name, l.service))
			return nil
		})
	}
	_ = group.Wait() // the errors are in the lookups
	var problems []compose.Problem
	for _, l := range lookups {
		name, at := compose.ImageName(d.name, l.service), []string{"services", l.service.Name, "image"}
		_, known := d.record.Images[name]
		switch {
		case l.err == nil:
			d.record.Images[name] = l.image
		case l.service.Build != nil && !known:
			builds = append(builds, l.service)
		case l.service.Build != nil:
		case cluster.CodeOf(l.err) == cluster.CodeNotFound:
			problems = append(problems, compose.Problem{Key: at, Fatal: true, Text: fmt.Sprintf(
				"%v. If the image exists only on this host, run `cluster image push %s`; if it is private, log the nodes in to its registry", l.err, cli.ShellQuote(name))})
		case known:
			problems = append(problems, compose.Problem{Key: at, Text: fmt.Sprintf("cannot look for a newer image, so the service keeps its current one: %v", l.err)})
		default:
			problems = append(problems, compose.Problem{Key: at, Text: fmt.Sprintf("cannot look up the image's digest, so nodes use whichever image they find for the tag: %v", l.err)})
		}
	}
	if err := d.report(problems); err != nil {
		return err
	}
	builder := d.newServiceBuilder(node)
	for _, s := range builds {
		if d.dryRun {
			d.Out.Line("The image of service %q would be built first", s.Name)
		} else if d.Bool("no-build") {
			return fmt.Errorf("deploy service %q: its image has not been built: omit --no-build", s.Name)
		} else if err := builder.build(s); err != nil {
			return err
		}
	}
	return nil
}

// imageUsers returns one service for each image of the selected jobs. One that builds it is preferred.
func (d *composeDeployer) imageUsers() (all []types.ServiceConfig) {
	for _, j := range d.jobs {
		for _, name := range j.Services {
			s := d.source.Services[name]
			for _, other := range d.source.ServiceNames() {
				if builder := d.source.Services[other]; s.Build == nil && builder.Build != nil && compose.ImageName(d.name, builder) == s.Image {
					s = builder
				}
			}
			if !slices.ContainsFunc(all, func(seen types.ServiceConfig) bool {
				return compose.ImageName(d.name, seen) == compose.ImageName(d.name, s)
			}) {
				all = append(all, s)
			}
		}
	}
	return all
}

// pushFiles pushes the read-only files of each job, unless the cluster has them.
func (d *composeDeployer) pushFiles() error {
	if !slices.ContainsFunc(d.jobs, func(j *composeJob) bool { return j.FilesImage != "" }) {
		return nil
	}
	images, _, err := d.client.ImageList(d.Ctx(), d.query())
	if err != nil {
		return err
	}
	for _, j := range d.jobs {
		if j.FilesImage == "" || slices.ContainsFunc(images, func(i api.ImageListStub) bool {
			return i.Name == cluster.QualifyImageName(j.FilesImage) && len(i.Holders) > len(i.DownHolders)
		}) {
			continue
		}
		err := withTempFile(func(file *os.File) error {
			if err := filetree.WriteImage(file, j.FilesImage, d.files.Sources(j.Files)); err != nil {
				return err
			}
			return transfer.PushImageArchive(d.Context, d.client, d.namespace, j.FilesImage, file.Name())
		})
		if err != nil {
			return fmt.Errorf("ship the read-only files of service %q: %w", j.Services[0], err)
		}
	}
	return nil
}

func withTempFile(use func(*os.File) error) error {
	file, err := os.CreateTemp("", "cluster-compose-*.tar")
	if err != nil {
		return err
	}
	defer os.Remove(file.Name())
	defer file.Close()
	return use(file)
}

// removeUnusedImages removes the images that the project pushed, except the newest keep tags of each
// name, those that a job runs or may roll back to, and those that the record pins. Without jobs, and
// with nothing to keep, the pins do not count.
func (p *composeProject) removeUnusedImages(keep int) error {
	if len(p.record.Pushed) == 0 {
		return nil
	}
	versions, err := p.neededJobVersions()
	if err != nil {
		return err
	}
	needed, tags := map[string]bool{}, map[string]int{}
	for _, pinned := range p.record.Images {
		needed[pinned.Reference] = keep > 0 || len(versions) > 0
	}
	for _, name := range slices.Backward(p.record.Pushed) {
		repository := name[:max(strings.LastIndexByte(name, ':'), 0)]
		tags[repository]++
		image := cluster.PushedImage{Namespace: p.namespace, Name: cluster.QualifyImageName(name)}
		needed[name] = needed[name] || tags[repository] <= keep || slices.ContainsFunc(versions, image.UsedBy)
	}
	p.record.Pushed = slices.DeleteFunc(p.record.Pushed, func(name string) bool {
		if needed[name] {
			return false
		}
		failure := p.client.DeleteImage(p.Ctx(), p.namespace, cluster.QualifyImageName(name), false)
		if code := cluster.CodeOf(failure); failure != nil && code != cluster.CodeNotFound && code != cluster.CodeRejected {
			err = failure
		}
		return failure == nil || cluster.CodeOf(failure) == cluster.CodeNotFound
	})
	return err
}

// neededJobVersions returns, for each job of the project, the newest version, the last stable one
// before it, and those that allocations still run.
func (p *composeProject) neededJobVersions() (needed []*cluster.Job, err error) {
	for _, id := range p.ownJobIDs() {
		versions, _, err := p.client.JobVersions(p.Ctx(), id, p.query())
		var allocs []api.AllocListStub
		if err == nil {
			allocs, _, err = p.client.JobAllocations(p.Ctx(), id, false, p.query())
		}
		if err != nil && cluster.CodeOf(err) != cluster.CodeNotFound {
			return nil, err
		}
		stable := slices.IndexFunc(versions, func(v *cluster.Job) bool { return v.Stable && v != versions[0] })
		for i, v := range versions {
			if i == 0 || i == stable || slices.ContainsFunc(allocs, func(a api.AllocListStub) bool {
				return a.JobVersion == v.Version && a.ClientStatus == cluster.ClientRunning
			}) {
				needed = append(needed, v)
			}
		}
	}
	return needed, nil
}

// notePushed records an image as the project's newest.
func (p *composeProject) notePushed(name string) {
	p.record.Pushed = append(slices.DeleteFunc(p.record.Pushed, func(other string) bool { return other == name }), name)
}
