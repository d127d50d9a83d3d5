// Package volume keeps the volumes that the cluster makes on a node: folders that outlive the tasks that write to them.
//
// Each has a folder of its own, called by its ID, with a small record beside the data:
//
//	volumes/ID/volume.json	what it is
//	volumes/ID/data/	what tasks see
//
// A folder that was there before and is registered as a volume has the record alone; it stays where it is.
//
// What must hold: a volume is there whole or not at all, whatever dies meanwhile. It is made under another name, which begins with a dot, and
// gets its own when it is on the disk; it loses that before anything in it is removed. What was there once and is missing is an error, and
// never made anew: tasks would begin with nothing in place of their data.
//
// Where things are:
//
//	keeper          which volumes there are, making and removing them
//	write, read     the content of a volume as a stream: a tar that ends with its sum
//	copy, fill      a copy on the same disk to read from while tasks write, and a restore
//	update          changes to the name, access modes and owner of a volume
//	follow, travel  how a volume goes to another node while tasks write
package volume

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/cluster/cluster/agent/internal/fstree"
	"github.com/cluster/cluster/cluster"
)

const (
	metadataFile = "volume.json"
	dataDirName  = "data"
	// Folders under these names are remains: of a volume that was being made, or removed.
	newPrefix, removedPrefix = ".new-", ".gone-"
	// metadataVersion is that of the record.
	metadataVersion = 1
	// defaultMode is that of a new volume's folder.
	defaultMode = 0o700
	// A volume with this parameter is made for a backup: no task gets it before that is restored.
	contentParameter, contentBackup = "content", "backup"
)

// Keeper has the volumes that the cluster made on this node. It may be used concurrently.
type Keeper struct {
	dir string

	mu      sync.Mutex                // guards what follows, and changes of the folders
	volumes map[cluster.ID]volumeMeta // by the volume's ID
	busy    map[cluster.ID]string     // what is done to a volume that no task may begin with meanwhile
}

// volumeMeta is what the disk has of a volume.
type volumeMeta struct {
	Version int
	Volume  cluster.Volume
	Mount   string // where the disk is mounted that it is on
	Half    bool   // its content was being replaced, and may be neither the old nor the new; or it was made for a backup, and has none yet
	Coming  bool   `json:",omitempty"` // it is on its way here from another node
	Copy    string `json:",omitempty"` // what of it is here, while it is coming: see Follow
	Given   bool   `json:",omitempty"` // another node has read the last of it, and is to have it
	Filling bool   `json:",omitempty"` // there may be new content beside what it has: see Fill
}

// Open reads which volumes there are, and removes what is left of those that were being made or removed, and of restores. The folder is made, with a mode
// that lets tasks of any user pass. Volumes whose record cannot be read are problems: they stay as they are, and nobody gets them.
func Open(dir string) (m *Keeper, problems []error, err error) {
	m = &Keeper{dir: dir, volumes: map[cluster.ID]volumeMeta{}, busy: map[cluster.ID]string{}}
	if err := os.MkdirAll(dir, 0o711); err != nil {
		return nil, nil, fmt.Errorf("open volumes: %w", err)
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, nil, fmt.Errorf("open volumes: %w", err)
	}
	for _, entry := range entries {
		path := filepath.Join(dir, entry.Name())
		if strings.HasPrefix(entry.Name(), newPrefix) || strings.HasPrefix(entry.Name(), removedPrefix) {
			if err := fstree.RemoveAll(path); err != nil {
				problems = append(problems, fmt.Errorf("remove leftover volume data: %w", err))
			}
			continue
		}
		id, err := cluster.ParseID(entry.Name())
		if err != nil {
			continue // lost+found, where a disk is mounted there
		}
		r, err := readMetadata(path)
		if err == nil && r.Volume.ID != id {
			err = errors.New("it does not describe the volume in its directory")
		}
		if err != nil {
			problems = append(problems, fmt.Errorf("open volume %s: read %s: %w", id, filepath.Join(path, metadataFile), err))
			continue
		}
		m.volumes[id] = r
		if r.Filling && r.checkUsable() == nil { // while only half of it is in place, the rest may be all that there is
			if err := m.removeStaging(r.Volume); err != nil {
				problems = append(problems, fmt.Errorf("clean up an interrupted restore of volume %q: %w", r.Volume.Name, err))
			}
		}
	}
	return m, problems, nil
}

func readMetadata(dir string) (r volumeMeta, err error) {
	text, err := os.ReadFile(filepath.Join(dir, metadataFile))
	if err != nil {
		return r, err
	}
	if err := json.Unmarshal(text, &r); err != nil {
		return r, err
	}
	if r.Version > metadataVersion {
		return r, errors.New("it was written by a newer version: use that version")
	}
	return r, nil
}

// write writes the record into the folder, whole or not at all.
func (m volumeMeta) write(dir string) error {
	m.Version = metadataVersion
	text, err := json.Marshal(m)
	if err != nil {
		return err
	}
	file, err := os.CreateTemp(dir, metadataFile+"-*")
	if err != nil {
		return err
	}
	defer os.Remove(file.Name()) // fails once it has its name
	_, err = file.Write(append(text, '\n'))
	if err = errors.Join(err, file.Sync(), file.Close()); err != nil {
		return err
	}
	if err := os.Rename(file.Name(), filepath.Join(dir, metadataFile)); err != nil {
		return err
	}
	return syncDir(dir)
}

// Make makes the volume, or finds it made, and returns it with HostPath and CapacityBytes. With a HostPath it takes the folder that is there. One that
// was ready before is not made anew: CodeNotFound says that it is gone.
func (m *Keeper) Make(v cluster.Volume) (cluster.Volume, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if v.ID.IsZero() || v.Name == "" || v.Namespace == "" {
		return v, cluster.Errorf(cluster.CodeInvalid, "create volume: an ID, a name and a namespace are required")
	}
	if r, ok := m.volumes[v.ID]; ok {
		if r.Volume.Name != v.Name || r.Volume.Namespace != v.Namespace {
			return v, cluster.Errorf(cluster.CodeConflict, "create volume %q: its ID is already used by volume %q in namespace %q", v.Name, r.Volume.Name, r.Volume.Namespace)
		}
		if v.Move != nil && !r.Coming {
			return v, cluster.Errorf(cluster.CodeConflict, "create volume %q: it already exists on this node", v.Name)
		}
		if err := r.checkUsable(); err != nil && cluster.CodeOf(err) != cluster.CodeUnavailable { // which passes
			return r.Volume, err
		}
		return r.Volume, nil
	}
	if v.State != "" && v.State != cluster.VolumePending {
		return v, cluster.Errorf(cluster.CodeNotFound, "open volume %q: it no longer exists on this node: mount its disk at %s and restart the agent, or restore a backup into a new volume", v.Name, m.dir)
	}
	for _, r := range m.volumes {
		if r.Volume.Name == v.Name && r.Volume.Namespace == v.Namespace && !r.Given { // what another node took over is nobody's here
			return v, cluster.Errorf(cluster.CodeConflict, "create volume %q: a volume with that name already exists on this node in namespace %q (%s)", v.Name, v.Namespace, r.Volume.ID)
		}
	}
	if v.PluginID != "" && v.PluginID != cluster.VolumeFolder {
		return v, cluster.Errorf(cluster.CodeInvalid, "create volume %q: unknown plugin %.100q: set plugin_id = %q, or omit it", v.Name, v.PluginID, cluster.VolumeFolder)
	}
	r, err := m.create(v)
	if err != nil {
		return v, fmt.Errorf("create volume %q: %w", v.Name, err)
	}
	m.volumes[v.ID] = r
	return r.Volume, nil
}

// create makes the volume's folder under another name, and gives it its own.
func (m *Keeper) create(v cluster.Volume) (r volumeMeta, err error) {
	dir, staging := filepath.Join(m.dir, v.ID.String()), filepath.Join(m.dir, newPrefix+v.ID.String())
	registered := v.HostPath != ""
	if !registered {
		v.HostPath = filepath.Join(dir, dataDirName)
	}
	owner, err := parseOwner(v.Parameters)
	if err != nil {
		return r, err
	}
	if err := fstree.RemoveAll(staging); err != nil {
		return r, err
	}
	defer fstree.RemoveAll(staging) // there is nothing once it has its name
	if err := os.Mkdir(staging, 0o711); err != nil {
		return r, err
	}
	data := v.HostPath
	if registered {
		err = checkRegistered(v.HostPath)
	} else {
		data = filepath.Join(staging, dataDirName)
		err = owner.mkdir(data)
	}
	if err != nil {
		return r, err
	}
	if err := checkCapacity(v, data); err != nil {
		return r, err
	}
	v.State, v.CapacityBytes = cluster.VolumeReady, 0
	r = volumeMeta{Volume: v, Mount: mountPoint(data), Coming: v.Move != nil, Half: v.Move == nil && v.Parameters[contentParameter] == contentBackup}
	r.Volume.Move, r.Volume.Backup = nil, nil
	if err := r.write(staging); err != nil {
		return r, err
	}
	if err := os.Rename(staging, dir); err != nil {
		return r, err
	}
	return r, syncDir(m.dir)
}

// checkRegistered is nil if the path can be a volume as it is.
func checkRegistered(path string) error {
	if !filepath.IsAbs(path) || filepath.Clean(path) == "/" {
		return cluster.Errorf(cluster.CodeInvalid, "host_path is %.200q: expected an absolute directory path, such as /srv/data", path)
	}
	info, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return cluster.Errorf(cluster.CodeNotFound, "%s does not exist on this node: create the directory, or mount its disk", path)
	case err != nil:
		return err
	case !info.IsDir():
		return cluster.Errorf(cluster.CodeInvalid, "%s is not a directory", path)
	}
	return nil
}

// checkCapacity refuses what could not be kept: a volume that wants more than is free, or one that is to be held to a size, which folders are not.
func checkCapacity(v cluster.Volume, dir string) error {
	if v.RequestedCapacityMaxBytes > 0 {
		return cluster.Errorf(cluster.CodeRejected, "this node cannot enforce a size limit on a directory: remove capacity_max, or register a file system of that size with host_path")
	}
	if free := freeBytes(dir); free >= 0 && free < v.RequestedCapacityMinBytes {
		return cluster.Errorf(cluster.CodeRejected, "it requires at least %d MB, but only %d MB are free on its disk", v.RequestedCapacityMinBytes>>20, free>>20)
	}
	return nil
}

// dirOwner is whose a new volume's folder is.
type dirOwner struct {
	uid, gid int // -1: the agent's
	mode     os.FileMode
}

func parseOwner(parameters map[string]string) (dirOwner, error) {
	o := dirOwner{uid: -1, gid: -1, mode: defaultMode}
	for name, text := range parameters {
		var err error
		switch name {
		case "uid":
			o.uid, err = parseNumber(text, 10)
		case "gid":
			o.gid, err = parseNumber(text, 10)
		case "mode":
			var mode int
			mode, err = parseNumber(text, 8)
			o.mode = os.FileMode(mode).Perm()
			if mode != int(o.mode) {
				err = errors.New("too large")
			}
		case contentParameter:
			if text != contentBackup {
				return o, cluster.Errorf(cluster.CodeInvalid, "parameter content is %.100q: expected %q, for a volume that waits for a backup to be restored into it", text, contentBackup)
			}
		default:
			return o, cluster.Errorf(cluster.CodeInvalid, "unknown parameter %.100q: expected uid, gid, mode or content", name)
		}
		if err != nil {
			return o, cluster.Errorf(cluster.CodeInvalid, "parameter %s is %.100q: expected a number, such as uid = \"999\" or mode = \"0750\"", name, text)
		}
	}
	return o, nil
}

func parseNumber(text string, base int) (int, error) {
	number, err := strconv.ParseUint(text, base, 31)
	return int(number), err
}

// mkdir makes an empty folder that is the owner's.
func (o dirOwner) mkdir(path string) error {
	if err := os.Mkdir(path, o.mode); err != nil {
		return err
	}
	if o.uid >= 0 || o.gid >= 0 {
		if err := os.Chown(path, o.uid, o.gid); err != nil {
			return err
		}
	}
	return os.Chmod(path, o.mode) // whatever the umask
}

// checkUsable is nil if the volume's folder is there, on the disk on which it was.
func (m volumeMeta) checkUsable() error {
	v := m.Volume
	info, err := os.Stat(v.HostPath)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return cluster.Errorf(cluster.CodeNotFound, "open volume %q: %s does not exist on this node: mount its disk, or restore the directory; it is never recreated automatically", v.Name, v.HostPath)
	case err != nil:
		return fmt.Errorf("open volume %q: %w", v.Name, err)
	case !info.IsDir():
		return cluster.Errorf(cluster.CodeRejected, "open volume %q: %s is no longer a directory", v.Name, v.HostPath)
	case m.Mount != mountPoint(v.HostPath):
		return cluster.Errorf(cluster.CodeRejected, "open volume %q: its disk is no longer mounted at %s: mount it; if the data has moved, delete the volume and register its directory again", v.Name, m.Mount)
	case m.Half:
		return cluster.Errorf(cluster.CodeUnavailable, "open volume %q: %s", v.Name, cluster.VolumeAwaitsRestore)
	case m.Coming:
		return cluster.Errorf(cluster.CodeUnavailable, "open volume %q: it is being moved here from another node, and is available once the move finishes", v.Name)
	case m.Given:
		return cluster.Errorf(cluster.CodeUnavailable, "open volume %q: it is being moved to another node", v.Name)
	}
	return nil
}

// Volume is the volume of that ID; CodeNotFound if it is not here.
func (m *Keeper) Volume(id cluster.ID) (cluster.Volume, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	r, ok := m.volumes[id]
	if !ok {
		return cluster.Volume{}, cluster.Errorf(cluster.CodeNotFound, "volume %s not found on this node", id)
	}
	return r.Volume, nil
}

// Find is the volume that jobs of the namespace call by that name, for a task that begins. There is none where found is false; an error says why a task
// cannot have the one that there is now. One that another node took over, and nobody has asked for since, stands behind a new one of its name.
func (m *Keeper) Find(namespace, name string) (v cluster.Volume, found bool, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for id, r := range m.volumes {
		if r.Volume.Name != name || r.Volume.Namespace != namespace || found && r.Given {
			continue
		}
		v, found, err = r.Volume, true, r.checkUsable()
		if activity := m.busy[id]; activity != "" {
			err = cluster.Errorf(cluster.CodeUnavailable, "open volume %q: %s: it is available once that finishes", name, activity)
		}
		if !r.Given {
			break
		}
	}
	return v, found, err
}

// Readable is nil if all that the volume has is here to be copied: the folder of a disk that is not mounted is empty. One that was given away can be read.
func (m *Keeper) Readable(id cluster.ID) error {
	r, err := m.lookup(id)
	if err != nil {
		return err
	}
	r.Given = false
	return r.checkUsable()
}

// Hold keeps tasks from beginning with the volume while something is done to it, which what says. Who holds it lets it go by the function that is returned.
func (m *Keeper) Hold(id cluster.ID, activity string) (release func(), err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	r, ok := m.volumes[id]
	if !ok {
		return nil, cluster.Errorf(cluster.CodeNotFound, "volume %s not found on this node", id)
	}
	if other := m.busy[id]; other != "" {
		return nil, cluster.Errorf(cluster.CodeConflict, "open volume %q: %s: try again when that finishes", r.Volume.Name, other)
	}
	m.busy[id] = activity
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(m.busy, id)
	}, nil
}

// Remove removes the volume with its data; a folder that was registered stays as it is. One that is not there is no error. Who calls it holds the volume.
func (m *Keeper) Remove(id cluster.ID) error {
	return m.removeIf(id, func(volumeMeta) bool { return true })
}

func (m *Keeper) removeIf(id cluster.ID, match func(volumeMeta) bool) error {
	m.mu.Lock()
	r, ok := m.volumes[id]
	ok = ok && match(r)
	dir, removedDir := filepath.Join(m.dir, id.String()), filepath.Join(m.dir, removedPrefix+id.String())
	err := error(nil)
	if ok {
		if err = os.Rename(dir, removedDir); err == nil || errors.Is(err, fs.ErrNotExist) {
			delete(m.volumes, id)
			err = syncDir(m.dir)
		}
	}
	m.mu.Unlock()
	if err == nil && ok {
		err = fstree.RemoveAll(removedDir) // which takes its time
	}
	if err != nil {
		return fmt.Errorf("remove volume %q: %w", r.Volume.Name, err)
	}
	return nil
}

// All are the volumes that there are, by their names.
func (m *Keeper) All() []cluster.Volume {
	m.mu.Lock()
	defer m.mu.Unlock()
	all := make([]cluster.Volume, 0, len(m.volumes))
	for _, r := range m.volumes {
		all = append(all, r.Volume)
	}
	slices.SortFunc(all, func(a, b cluster.Volume) int {
		if order := strings.Compare(a.Name, b.Name); order != 0 {
			return order
		}
		return a.ID.Compare(b.ID)
	})
	return all
}
