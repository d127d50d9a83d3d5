// This file reads the driver_opts of Docker's local volume driver: NFS, SMB, tmpfs and bind mounts.

package compose

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/storage/sharespec"
	"github.com/cluster/cluster/internal/text/hclblock"
)

// volumeKind is what provides a top-level volume.
type volumeKind int

const (
	plainVolume  volumeKind = iota // a cluster volume in a storage class
	shareVolume                    // a registered share
	tmpfsVolume                    // a tmpfs of the container
	bindVolume                     // a bind mount
	engineVolume                   // Docker Engine
)

var shareTypes = map[string]cluster.ShareType{"nfs": cluster.ShareNFS, "nfs4": cluster.ShareNFS, "cifs": cluster.ShareSMB, "smb3": cluster.ShareSMB}

func mountOptions(v types.VolumeConfig) (all []string) {
	for option := range strings.SplitSeq(v.DriverOpts["o"], ",") {
		all = append(all, strings.TrimSpace(option))
	}
	return all
}

// declaredKind returns the kind that the files ask for. As in mount(2), bind overrides the type.
func declaredKind(v types.VolumeConfig) volumeKind {
	binds := func(option string) bool {
		return v.DriverOpts["device"] != "" && slices.Contains(mountOptions(v), option)
	}
	switch {
	case binds("bind"):
		return bindVolume
	case v.Driver != "" && v.Driver != "local":
		return engineVolume
	case len(v.DriverOpts) == 0:
		return plainVolume
	case binds("rbind"):
		return bindVolume
	case shareTypes[v.DriverOpts["type"]] != "":
		return shareVolume
	case v.DriverOpts["type"] == "tmpfs":
		return tmpfsVolume
	}
	return engineVolume
}

// kindOf is declaredKind, unless the deployed project has the volume in Docker Engine.
func (t *translator) kindOf(v types.VolumeConfig) volumeKind {
	if kind := declaredKind(v); kind == plainVolume || !slices.Contains(t.Record.EngineVolumes, v.Name) {
		return kind
	}
	return engineVolume
}

// nativeVolumes returns Result.NativeVolumes.
func (t *translator) nativeVolumes() (names []string) {
	for _, key := range sortedKeys(t.Project.Volumes) {
		if v := t.Project.Volumes[key]; declaredKind(v) != plainVolume && declaredKind(v) != engineVolume {
			names = append(names, v.Name)
		}
	}
	return names
}

// asBind returns the mount as a bind mount if it is a named volume that only stands for a directory.
func (t *translator) asBind(m types.ServiceVolumeConfig) types.ServiceVolumeConfig {
	v := t.Project.Volumes[m.Source]
	if m.Type == types.VolumeTypeVolume && t.kindOf(v) == bindVolume {
		m.Type, m.Source, m.ReadOnly = types.VolumeTypeBind, v.DriverOpts["device"], m.ReadOnly || slices.Contains(mountOptions(v), "ro")
		if m.Volume != nil && m.Volume.Subpath != "" {
			m.Source = strings.TrimSuffix(m.Source, "/") + path.Join("/", m.Volume.Subpath)
		}
	}
	return m
}

// isInReadOnlyBind reports whether a path is in the device of a bind volume with the option ro.
func (t *translator) isInReadOnlyBind(source string) bool {
	for _, v := range t.Project.Volumes {
		if t.kindOf(v) == bindVolume && slices.Contains(mountOptions(v), "ro") && contains(path.Clean(v.DriverOpts["device"]), source) {
			return true
		}
	}
	return false
}

// share returns the share of a top-level volume, or nil if it has none or an invalid one.
func (t *translator) share(key string) *project.Share {
	v := t.Project.Volumes[key]
	if t.kindOf(v) != shareVolume {
		return nil
	}
	share, err := parseShare(v.DriverOpts, t.Project.Environment)
	if err != nil {
		t.fail([]string{"volumes", key, "driver_opts"}, "%v", err)
	}
	return share
}

// parseShare returns errors that never quote a value. env has the variables that were interpolated.
func parseShare(options, env map[string]string) (*project.Share, error) {
	for _, name := range sortedKeys(options) {
		if name != "type" && name != "device" && name != "o" {
			return nil, fmt.Errorf("unknown option %q: a share has only type, device and o", name)
		}
	}
	for _, value := range env { // the rest of the password would become a mount option, which is not secret
		splits := strings.Contains(strings.ReplaceAll(value, ",,", ""), ",")
		if splits && (strings.Contains(options["o"], "password="+value) || strings.Contains(options["o"], "pass="+value)) {
			return nil, errors.New("a comma ends the password in o: write each comma of the password twice")
		}
	}
	kind, device := shareTypes[options["type"]], options["device"]
	if kind == cluster.ShareNFS && strings.HasPrefix(device, "/") && !strings.HasPrefix(device, "//") {
		device = ":" + device
	}
	example := map[cluster.ShareType]string{cluster.ShareNFS: "SERVER:/EXPORT, or :/EXPORT with addr=SERVER in o", cluster.ShareSMB: "//SERVER/SHARE"}
	isSMB := strings.HasPrefix(device, "//") || strings.HasPrefix(device, `\\`)
	isNFS := !isSMB && strings.Contains(device, ":/") && !strings.HasPrefix(device, "/")
	if kind == cluster.ShareSMB && !isSMB || kind == cluster.ShareNFS && !isNFS {
		return nil, fmt.Errorf("with type %s, device must be %s", options["type"], example[kind])
	}
	spec, err := sharespec.Parse(device, options["o"])
	switch {
	case err != nil:
		return nil, err
	case spec.Type != kind:
		return nil, fmt.Errorf("with type %s, device must be %s", options["type"], example[kind])
	case kind == cluster.ShareNFS && spec.Username+spec.Password != "":
		return nil, errors.New("an NFS export has no user or password: remove them from o")
	case spec.Username == "" && spec.Password != "":
		return nil, errors.New("the password needs a user: add username to o")
	}
	isVersion := func(option string) bool { return strings.HasPrefix(strings.TrimPrefix(option, "nfs"), "vers=") }
	if options["type"] == "nfs4" && !slices.ContainsFunc(spec.Options, isVersion) {
		spec.Options = append(spec.Options, "vers=4")
	}
	return &project.Share{Share: spec.Share, Username: spec.Username, Password: spec.Password}, nil
}

// driverVolume mounts a volume that Docker Engine provides.
func (t *taskBuilder) driverVolume(m types.ServiceVolumeConfig, v types.VolumeConfig) {
	at := []string{"volumes", m.Source}
	if declaredKind(v) == engineVolume {
		t.warn(at, "a volume with a driver or driver options belongs to Docker Engine, so the cluster does not move, back up or delete it")
	} else {
		t.warn(at, "the deployed services have this volume in Docker Engine, and keep it: "+
			"to run them without Docker Engine, run `cluster down` and then `cluster up`")
	}
	if m.Volume != nil && m.Volume.Subpath != "" {
		t.fail(at, "subpath is not supported with a volume driver: put the directory into the driver's options")
	}
	values := map[string]hclblock.Expression{}
	for name, value := range v.DriverOpts {
		values[name] = t.value(t.Literals[name+"="+value], "volumes."+m.Source+"."+name, value)
	}
	mount := t.config.Block("mount").Put("type", "volume").Put("source", v.Name).Put("target", m.Target).Set("readonly", m.ReadOnly)
	options := mount.Block("volume_options").Set("no_copy", m.Volume != nil && m.Volume.NoCopy)
	options.Block("driver_config").Put("name", cmp.Or(v.Driver, "local")).Set("options", values)
}

// tmpfsVolume gives the container a tmpfs of its own. Docker has one for all containers of a host.
func (t *taskBuilder) tmpfsVolume(m types.ServiceVolumeConfig, v types.VolumeConfig) {
	at, user := []string{"volumes", m.Source}, t.service.Name+":"+m.Target
	if t.oneOff == nil {
		if first := cmp.Or(t.tmpfsMounts[m.Source], user); first != user {
			t.fail(at, "a tmpfs volume cannot be shared, and both %s and %s mount it: "+
				"remove driver_opts to share it on a disk, or give each mount a volume of its own", first, user)
		}
		t.tmpfsMounts[m.Source] = cmp.Or(t.tmpfsMounts[m.Source], user)
		if t.count > 1 {
			t.warn(at, "each replica of %q gets its own tmpfs: remove driver_opts if they must share its files", t.service.Name)
		}
	}
	if m.Volume == nil || !m.Volume.NoCopy {
		t.warn(at, "a tmpfs volume starts empty, without the image's files at %s: if the service needs none, set volume.nocopy in its mount", m.Target)
	}
	options := mountOptions(v)
	tmpfs := t.tmpfs(m.Target, m.ReadOnly || slices.Contains(options, "ro")).Set("exec", !slices.Contains(options, "noexec"))
	values := map[string]string{}
	for _, option := range options {
		name, value, _ := strings.Cut(option, "=")
		values[name] = value
	}
	at = append(at, "driver_opts")
	for _, name := range sortedKeys(values) {
		var size types.UnitBytes
		id, notID := strconv.ParseUint(values[name], 10, 31)
		mode, notMode := strconv.ParseUint(values[name], 8, 12)
		switch {
		case slices.Contains([]string{"", "defaults", "ro", "rw", "exec", "noexec", "nosuid", "nodev", "noatime", "relatime"}, name):
		case name == "size" && size.DecodeMapstructure(values[name]) == nil:
			tmpfs.Set("size", int64(size))
		case name == "mode" && notMode == nil:
			tmpfs.Put("mode", fmt.Sprintf("0%03o", mode))
		case (name == "uid" || name == "gid") && notID == nil:
			tmpfs.Set(name, id)
		case slices.Contains([]string{"size", "mode", "uid", "gid"}, name):
			t.fail(at, "the option %s is invalid: write the options as in size=100m,mode=0750,uid=1000,gid=1000", name)
		default:
			t.warn(at, "option %s has no effect: only size, mode, uid, gid, noexec and ro apply", name)
		}
	}
}
