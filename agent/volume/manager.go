// Package volume manages the dynamic host volumes of a node: persistent directories that outlive
// tasks. It also implements their backup format, snapshots, restores and migration between nodes.
//
// Each volume has a directory named after its ID, with a metadata file next to the data:
//
//	volumes/ID/volume.json	metadata
//	volumes/ID/data/	the directory that tasks mount
//
// An existing directory that is registered as a volume stays where it is, and has only the metadata
// file here.
//
// Creation and removal are atomic, even across crashes. A volume is created under a temporary name
// that starts with a dot, and renamed once it is on disk. It is renamed again before anything in it
// is removed. A volume that has gone missing is an error and is never recreated, because tasks
// would start with an empty directory instead of their data.
package volume

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/internal/files/fstree"
	"github.com/cluster/cluster/internal/lists"
)

const (
	metadataFile = "volume.json"
	dataDirName  = "data"
	// Directories with these prefixes are leftovers of an interrupted creation or removal.
	newPrefix, removedPrefix = ".new-", ".gone-"
	// metadataVersion is the format version of the metadata file.
	metadataVersion = 1
	// defaultMode is the mode of a new volume's directory.
	defaultMode = 0o700
)

// Manager manages the dynamic volumes of this node. It is safe for concurrent use.
type Manager struct {
	dir         string
	scratchDir  string // for temporary copies and uploads
	rollbackDir string // see RecoverRestores; "" unless the volumes have a file system of their own
	writer      FileWriter
	// saveShared replaces the metadata file; see OpenShared.
	saveShared func(incomplete, owned bool) error

	// changeMu serializes changes to the directories. A change of volumes needs both locks, so either
	// allows reading it.
	changeMu sync.Mutex

	mu      sync.Mutex                // guards the fields below; never held across disk I/O
	volumes map[cluster.ID]volumeMeta // by volume ID
	busy    map[cluster.ID]string     // by volume ID: the operation that keeps tasks from starting
	damaged map[cluster.ID]error      // by volume ID: why its metadata is not rebuilt yet
}

// volumeMeta is the content of a volume's metadata file.
type volumeMeta struct {
	Version int
	Volume  cluster.Volume
	Mount   string // mount point of the volume's file system
	Half    bool   // the content is incomplete: a restore was interrupted or is still awaited
	Coming  bool   `json:",omitempty"` // the volume is migrating to this node
	Copy    string `json:",omitempty"` // ID of the copy received so far; see [ApplySync]
	Given   bool   `json:",omitempty"` // the volume is migrating away, and the final sync has started
	Filling bool   `json:",omitempty"` // a staging directory may exist; see [Manager.Restore]
	Owned   bool   `json:",omitempty"` // [Manager.CopyIn] has set the owner of the top directory

	Writable *bool `json:",omitempty"` // see [Location]
	OldCopy  bool  `json:",omitempty"` // see [Manager.SetOldCopy]
	Nameless bool  `json:",omitempty"` // see [Manager.ReleaseName]
}

// put stores a volume's metadata in memory. The caller holds changeMu.
func (m *Manager) put(r volumeMeta) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.volumes[r.Volume.ID] = r
}

// drop forgets a volume. The caller holds changeMu.
func (m *Manager) drop(id cluster.ID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.volumes, id)
}

// Open loads the volumes in dir, and removes the leftovers of interrupted creations, removals and
// restores. It creates dir if necessary, with a mode that lets any user traverse it. Volumes with
// unreadable metadata are returned as problems; they cannot be used before [Manager.Rebuild].
func Open(dir string) (m *Manager, problems []error, err error) {
	m = &Manager{writer: LocalWriter{}, dir: dir, scratchDir: dir, volumes: map[cluster.ID]volumeMeta{}, busy: map[cluster.ID]string{}, damaged: map[cluster.ID]error{}}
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
			continue // for example lost+found, if dir is a mount point
		}
		r, err := readMetadata(path)
		if err == nil && r.Volume.ID != id {
			err = errors.New("it does not describe the volume in its directory")
		}
		if err != nil {
			problems = append(problems, fmt.Errorf("open volume %s: read %s: %w", id, filepath.Join(path, metadataFile), err))
			if !errors.Is(err, errNewerMetadata) {
				m.damaged[id] = errAwaitsRebuild
			}
			continue
		}
		m.volumes[id] = r
		_ = atomicfile.RemoveLeftovers(path)     // of the metadata; the data is in a subdirectory
		if r.Filling && r.checkUsable() == nil { // if the volume is incomplete, the staging directory may hold the only copy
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
		return r, errNewerMetadata
	}
	return r, nil
}

// write atomically writes the metadata file in dir.
func (m volumeMeta) write(dir string) error {
	m.Version = metadataVersion
	text, err := json.Marshal(m)
	if err != nil {
		return err
	}
	return atomicfile.WriteConcurrent(filepath.Join(dir, metadataFile), append(text, '\n'), atomicfile.SyncAll)
}

// Create creates the volume unless it exists, and returns it with HostPath set. If v
// has a HostPath, Create registers that existing directory. A volume that was ready earlier and is
// now missing is not recreated: the error has CodeNotFound.
func (m *Manager) Create(v cluster.Volume) (cluster.Volume, error) {
	m.changeMu.Lock()
	defer m.changeMu.Unlock()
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
		if err := r.checkUsable(); err != nil && cluster.CodeOf(err) != cluster.CodeUnavailable { // CodeUnavailable is temporary
			return r.Volume, err
		}
		return r.Volume, nil
	}
	if v.State != "" && v.State != cluster.VolumePending {
		return v, cluster.Errorf(cluster.CodeNotFound, "open volume %q: it no longer exists on this node: mount its disk at %s and restart the agent, or restore a backup into a new volume", v.Name, m.dir)
	}
	for _, r := range m.volumes {
		if r.Volume.Name == v.Name && r.Volume.Namespace == v.Namespace && !r.Given && !r.Nameless { // a volume that migrated away does not reserve its name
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
	m.put(r)
	return r.Volume, nil
}

// create builds the volume's directory under a temporary name and renames it into place.
func (m *Manager) create(v cluster.Volume) (r volumeMeta, err error) {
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
	defer fstree.RemoveAll(staging) // does nothing after the rename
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
	r = volumeMeta{Volume: v, Mount: mountPoint(data), Coming: v.Move != nil, Half: v.Move == nil && v.IsRestoreTarget()}
	r.Volume.Move, r.Volume.Backup = nil, nil
	if registered {
		r.Writable = new(!isReadOnly(data))
	}
	if err := r.write(staging); err != nil {
		return r, err
	}
	if err := os.Rename(staging, dir); err != nil {
		return r, err
	}
	return r, atomicfile.SyncDir(m.dir)
}

// checkRegistered checks that an existing path can be registered as a volume.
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

// checkCapacity rejects a minimum capacity above the free space, and any maximum capacity, which a
// directory cannot enforce.
func checkCapacity(v cluster.Volume, dir string) error {
	if v.RequestedCapacityMaxBytes > 0 {
		return cluster.Errorf(cluster.CodeRejected, "this node cannot enforce a size limit on a directory: remove capacity_max, or register a file system of that size with host_path")
	}
	if free := freeBytes(dir); free >= 0 && free < v.RequestedCapacityMinBytes {
		return cluster.Errorf(cluster.CodeRejected, "it requires at least %d MB, but only %d MB are free on its disk", v.RequestedCapacityMinBytes>>20, free>>20)
	}
	return nil
}

// dirOwner is the owner and mode of a new volume's directory.
type dirOwner struct {
	uid, gid int // -1 keeps the agent's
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
			if mode&0o2000 != 0 {
				o.mode |= os.ModeSetgid
			}
			if mode&0o1000 != 0 {
				o.mode |= os.ModeSticky
			}
			if mode > 0o3777 { // the setuid bit means nothing for a directory
				err = errors.New("too large")
			}
		case cluster.RestoreParameter:
			if text != cluster.RestoreParameterValue {
				return o, cluster.Errorf(cluster.CodeInvalid, "parameter content is %.100q: expected %q, for a volume that waits for a backup to be restored into it", text, cluster.RestoreParameterValue)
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

// mkdir creates an empty directory with the owner and mode.
func (o dirOwner) mkdir(path string) error {
	if err := os.Mkdir(path, o.mode); err != nil {
		return err
	}
	if o.uid >= 0 || o.gid >= 0 {
		if err := os.Chown(path, o.uid, o.gid); err != nil {
			return err
		}
	}
	return os.Chmod(path, o.mode) // override the umask
}

// openRoot opens the directory of a usable volume. The caller closes it.
func (m *Manager) openRoot(id cluster.ID) (cluster.Volume, *os.Root, error) {
	r, err := m.lookup(id)
	if err == nil {
		err = r.checkUsable()
	}
	if err != nil {
		return r.Volume, nil, err
	}
	root, err := fstree.OpenRoot(r.Volume.HostPath)
	return r.Volume, root, err
}

// checkUsable returns nil if tasks can use the volume: its directory exists on the original mount,
// and it is neither incomplete nor migrating.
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
	case v.Share == nil && m.Mount != mountPoint(v.HostPath):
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

// Volume returns the volume with the ID, or an error with CodeNotFound.
func (m *Manager) Volume(id cluster.ID) (cluster.Volume, error) {
	r, err := m.lookup(id)
	return r.Volume, err
}

// Find looks up a volume by namespace and name, for a task that is starting. If the volume exists
// but cannot be used now, found is true and err gives the reason. A new volume takes precedence
// over one with the same name that migrated away and has not been removed yet.
func (m *Manager) Find(namespace, name string) (v cluster.Volume, found bool, err error) {
	var best volumeMeta
	m.mu.Lock()
	for _, r := range m.volumes {
		if r.Volume.Name == name && r.Volume.Namespace == namespace && (!found || r.precedes(best)) {
			best, found = r, true
		}
	}
	activity := m.busy[best.Volume.ID]
	m.mu.Unlock()
	switch {
	case !found:
	case activity != "":
		err = cluster.Errorf(cluster.CodeUnavailable, "open volume %q: %s: it is available once that finishes", name, activity)
	case best.OldCopy:
		err = cluster.Errorf(cluster.CodeUnavailable, "open volume %q: this node has only an old copy of it: see `cluster volume list`", name)
	default:
		err = best.checkUsable()
	}
	return best.Volume, found, err
}

// Readable returns nil if the volume's complete content is available for copying. This guards
// against copying the empty mount point of an unmounted disk. A volume that is migrating away is
// readable.
func (m *Manager) Readable(id cluster.ID) error {
	r, err := m.lookup(id)
	if err != nil {
		return err
	}
	r.Given = false
	return r.checkUsable()
}

// Hold keeps tasks from starting with the volume until release is called. activity describes the
// operation in error messages.
func (m *Manager) Hold(id cluster.ID, activity string) (release func(), err error) {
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

// Remove deletes the volume and its data, but leaves a registered directory untouched. A missing
// volume is not an error. The caller must hold the volume (see Hold).
func (m *Manager) Remove(id cluster.ID) error {
	return m.removeIf(id, func(volumeMeta) bool { return true })
}

func (m *Manager) removeIf(id cluster.ID, match func(volumeMeta) bool) error {
	m.changeMu.Lock()
	r, ok := m.volumes[id]
	ok = ok && match(r)
	dir, removedDir := filepath.Join(m.dir, id.String()), filepath.Join(m.dir, removedPrefix+id.String())
	err := error(nil)
	if ok {
		if err = os.Rename(dir, removedDir); err == nil || errors.Is(err, fs.ErrNotExist) {
			m.drop(id)
			err = atomicfile.SyncDir(m.dir)
		}
	}
	m.changeMu.Unlock()
	if err == nil && ok {
		err = fstree.RemoveAll(removedDir) // slow, so done without the lock
	}
	if err != nil {
		return fmt.Errorf("remove volume %q: %w", r.Volume.Name, err)
	}
	return nil
}

// All returns all volumes, sorted by name.
func (m *Manager) All() []cluster.Volume {
	m.mu.Lock()
	defer m.mu.Unlock()
	all := make([]cluster.Volume, 0, len(m.volumes))
	for _, r := range m.volumes {
		all = append(all, r.Volume)
	}
	lists.Sort(all, func(a, b cluster.Volume) int {
		return cmp.Or(strings.Compare(a.Name, b.Name), a.ID.Compare(b.ID))
	})
	return all
}
