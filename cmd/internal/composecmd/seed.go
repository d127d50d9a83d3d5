// This file copies the writable local paths of a Compose project into their volumes: once, and the
// files that have changed since then with --reseed.

package composecmd

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/composefile"
	"github.com/cluster/cluster/cmd/internal/filetree"
	"github.com/cluster/cluster/cmd/internal/transfer"
	"github.com/cluster/cluster/jobspec/compose"
)

// volumeSeed is a copy into a volume.
type volumeSeed struct {
	*compose.Volume
	files []filetree.Source // none if the local path is missing
	again bool              // the volume has been in use
}

// planSeeds decides what is copied into volumes.
func (d *composeDeployer) planSeeds() error {
	for _, v := range d.usedVolumes() {
		if v.Path == "" {
			continue
		}
		decided := d.record.Paths[v.Path]
		seed := volumeSeed{Volume: v, again: decided.Seeded}
		if !seed.again && d.files.Kind(v.Path) != compose.Missing {
			seed.files = d.files.SeedSources(v.Path, decided.Kind)
		}
		if !seed.again {
			d.seeds = append(d.seeds, seed)
		} else if err := d.planReseed(seed, decided); err != nil {
			return err
		}
		decided.Mounted = v.Subpaths
		d.record.Paths[v.Path] = decided
	}
	return nil
}

func (d *composeDeployer) planReseed(seed volumeSeed, decided compose.Path) (err error) {
	name, exact := displayPath(seed.Path), false
	if seed.files, exact, err = d.changedFiles(seed.Volume, decided); err != nil && d.Bool("reseed") {
		return fmt.Errorf("copy %s: %w", name, err)
	}
	newMount := slices.IndexFunc(seed.Subpaths, func(subpath string) bool {
		return !slices.Contains(decided.Mounted, subpath) &&
			slices.ContainsFunc(seed.files, func(f filetree.Source) bool { return strings.HasPrefix(subpath+"/", f.Name+"/") })
	})
	switch {
	case err != nil:
		d.warnOnce(fmt.Sprintf("cannot compare %s with what was copied into volume %q: %v", name, seed.Name, err))
	case len(seed.files) == 0:
	case !d.Bool("reseed") && newMount >= 0:
		return fmt.Errorf("mount %s/%s: it is part of volume %q, and has changed since that was filled: pass --reseed to copy it", name, seed.Subpaths[newMount], seed.Name)
	case !d.Bool("reseed"):
		d.warnOnce(fmt.Sprintf("%s has changed since it was copied into volume %q, and services still use the volume's content: pass --reseed to overwrite %s there", name, seed.Name, seed.describeFiles()))
	case exact || d.dryRun:
		d.seeds = append(d.seeds, seed)
	default:
		d.seeds = append(d.seeds, seed)
		return d.ask(fmt.Sprintf("Overwrite every file in volume %q that %s also has, whatever containers have written to it?", seed.Name, name))
	}
	return nil
}

// maxFilesShown limits the names in a message about changed files.
const maxFilesShown = 8

func (s volumeSeed) describeFiles() string {
	if len(s.files) == 1 && (s.files[0].Name == "." || s.files[0].Name == compose.SeedFile) {
		return "all of it"
	}
	var names []string
	for _, f := range s.files[:min(len(s.files), maxFilesShown)] {
		names = append(names, f.Name)
	}
	if more := len(s.files) - len(names); more > 0 {
		names = append(names, fmt.Sprintf("and %d more", more))
	}
	return strings.Join(names, ", ")
}

// changedFiles returns the local files that differ from what was copied into the volume. exact is false
// if only the whole path is known to differ.
func (d *composeDeployer) changedFiles(v *compose.Volume, decided compose.Path) (files []filetree.Source, exact bool, err error) {
	switch kind := d.files.Kind(v.Path); {
	case kind == compose.Missing:
		return nil, true, nil
	case kind != cmp.Or(decided.Kind, compose.Directory):
		return nil, true, fmt.Errorf("it is a %s, but the volume holds a %s: to start over, stop its services and delete the volume", kind, cmp.Or(decided.Kind, compose.Directory))
	}
	if stamp, err := d.files.Stamp(v.Path); err != nil || stamp == decided.Stamp {
		return nil, true, err
	}
	all := d.files.SeedSources(v.Path, decided.Kind)
	manifest, err := d.readVariable(d.manifestPath(v.Name))
	if err != nil {
		return nil, true, err
	}
	if text := manifest.Items[manifestItem]; text != "" {
		files, err = composefile.Changed(all[0], text)
		return files, true, err
	}
	if summary, err := filetree.Scan(all, filetree.Limit{}); err != nil || summary.Hash == decided.Hash {
		return nil, true, err
	}
	return all, false, nil
}

// manifestItem is the item of the variable that lists what was copied into a volume.
const manifestItem = "files"

func (p *composeProject) manifestPath(volume string) string {
	return compose.RecordPath(p.name) + "/" + cluster.VariablePath(strings.TrimPrefix(volume, p.name+"_"))
}

// storeManifest stores a volume's manifest, or deletes it if it is "".
func (p *composeProject) storeManifest(volume, manifest string) error {
	v, err := p.readVariable(p.manifestPath(volume))
	if err != nil {
		return err
	}
	items := map[string]string{}
	if manifest != "" {
		items[manifestItem] = manifest
	}
	return p.writeItems(v, items)
}

// seedVolumes copies local files into volumes. No job that uses a new volume is submitted before its
// copy is recorded, so repeating an interrupted copy cannot overwrite what a container wrote.
func (d *composeDeployer) seedVolumes() error {
	if err := d.stopReseededJobs(); err != nil {
		return err
	}
	for _, seed := range d.seeds {
		if err := d.seedVolume(seed); err != nil {
			return fmt.Errorf("copy %s into volume %q: %w", displayPath(seed.Path), seed.Name, err)
		}
		if err := d.saveRecord(); err != nil {
			return err
		}
	}
	return nil
}

// stopReseededJobs stops the services whose files are about to be overwritten, because a program may
// write them when it stops.
func (d *composeDeployer) stopReseededJobs() error {
	var ids []string
	jobs := slices.DeleteFunc(slices.Clone(d.jobs), func(j *composeJob) bool {
		return j.action == actionCreate || j.action == actionStart ||
			!slices.ContainsFunc(d.seeds, func(seed volumeSeed) bool { return seed.again && slices.Contains(j.Volumes, seed.Name) })
	})
	for _, j := range jobs {
		ids = append(ids, j.ID)
	}
	if err := d.stopJobs(ids, false); err != nil {
		return err
	}
	for _, j := range jobs {
		if err := d.planJob(j); err != nil { // for its new modify index
			return err
		}
	}
	return nil
}

func (d *composeDeployer) seedVolume(seed volumeSeed) (err error) {
	decided, manifest := d.record.Paths[seed.Path], ""
	if len(seed.files) > 0 {
		if err := d.identifyContent(seed.Path, &decided); err != nil {
			return err
		}
		if manifest, err = composefile.Manifest(d.files.SeedSources(seed.Path, decided.Kind)[0]); err != nil {
			return err
		}
		if err := transfer.CopyToVolume(d.Context, d.client, &cluster.Volume{Namespace: d.namespace, ID: d.volumes[seed.Name].ID, Name: seed.Name}, seed.files); err != nil {
			return err
		}
	}
	decided.Seeded = true
	d.record.Paths[seed.Path] = decided
	return d.storeManifest(seed.Name, manifest)
}

// identifyContent notes the current content of a local path in decided.
func (d *composeDeployer) identifyContent(source string, decided *compose.Path) (err error) {
	if decided.Stamp, err = d.files.Stamp(source); err != nil {
		return err
	}
	summary, err := filetree.Scan(d.files.SeedSources(source, decided.Kind), filetree.Limit{})
	decided.Hash = summary.Hash
	return err
}
