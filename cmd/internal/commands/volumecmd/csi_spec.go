// This file translates Nomad's CSI volume specifications for the NFS and SMB plugins: csi-driver-nfs,
// csi-driver-smb and democratic-csi. Its errors quote no secret.

package volumecmd

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/shareflags"
	"github.com/cluster/cluster/internal/storage/sharespec"
	"github.com/cluster/cluster/server/api"
)

// csiSpec is the HCL schema of a CSI volume specification.
type csiSpec struct {
	Type                  string             `hcl:"type"`
	ID                    string             `hcl:"id"`
	Name                  string             `hcl:"name"`
	Namespace             string             `hcl:"namespace"`
	PluginID              string             `hcl:"plugin_id"`
	ExternalID            string             `hcl:"external_id"`
	SnapshotID            string             `hcl:"snapshot_id"`
	CloneID               string             `hcl:"clone_id"`
	CapacityMin           string             `hcl:"capacity_min"`
	CapacityMax           string             `hcl:"capacity_max"`
	AccessMode            string             `hcl:"access_mode"` // the form before Nomad 1.1, with AttachmentMode
	AttachmentMode        string             `hcl:"attachment_mode"`
	RequestedCapabilities []volumeCapability `hcl:"capability,block"`
	MountOptions          *csiMountOptions   `hcl:"mount_options,block"`
	RequestedTopologies   *csiTopologies     `hcl:"topology_request,block"`
	Context               map[string]string  `hcl:"context"`
	Parameters            map[string]string  `hcl:"parameters"`
	Secrets               map[string]string  `hcl:"secrets"`
}

type csiMountOptions struct {
	FSType     string   `hcl:"fs_type"`
	MountFlags []string `hcl:"mount_flags"`
}

type csiTopologies struct {
	Required  []csiTopologyList `hcl:"required,block"`
	Preferred []csiTopologyList `hcl:"preferred,block"`
}

type csiTopologyList struct {
	Topologies []csiTopology `hcl:"topology,block"`
}

type csiTopology struct {
	Segments map[string]string `hcl:"segments"`
}

// csiMarker recognizes a CSI specification before it is parsed, because the parser's errors must not
// show the lines of one.
var csiMarker = regexp.MustCompile(`(?mi)^\s*(type\s*=\s*"csi"|(secrets|context|mount_options)\s*[={])|"type"\s*:\s*"csi"`)

// csiSettings is a map of a specification, from which each key that has an effect is removed.
type csiSettings map[string]string

// take removes a key and returns its value. The plugins ignore the case of keys.
func (s csiSettings) take(key string) (value string) {
	for _, name := range slices.Sorted(maps.Keys(s)) {
		if strings.EqualFold(name, key) {
			value = s[name]
			delete(s, name)
		}
	}
	return value
}

// csiVolume is the translation of a csiSpec.
type csiVolume struct {
	volume  *cluster.Volume
	share   sharespec.Spec // of a volume to register
	ignored []string       // the settings that have no effect
}

// baseVolume translates the settings that do not depend on the plugin.
func (s *csiSpec) baseVolume() (_ *cluster.Volume, err error) {
	switch {
	case s.Type != "" && s.Type != cluster.VolumeTypeCSI:
		return nil, errors.New(`context, secrets and mount_options need type = "csi": set that, or remove them`)
	case s.ID == "":
		return nil, errors.New("id is required: jobs refer to the volume by it")
	case s.SnapshotID != "" || s.CloneID != "":
		return nil, errors.New("snapshot_id and clone_id are not supported: remove them, and fill the volume with `cluster volume restore`")
	}
	v := &cluster.Volume{Name: s.ID, Namespace: s.Namespace}
	for _, c := range s.RequestedCapabilities {
		v.RequestedCapabilities = append(v.RequestedCapabilities, cluster.VolumeCapability(c))
	}
	if s.AccessMode != "" || s.AttachmentMode != "" {
		v.RequestedCapabilities = append(v.RequestedCapabilities, cluster.VolumeCapability{AttachmentMode: s.AttachmentMode, AccessMode: s.AccessMode})
	}
	return v, setCapacity(v, s.CapacityMin, s.CapacityMax)
}

// takeLocation returns the share that the context or the parameters name, or "" for another plugin.
func (s *csiSpec) takeLocation(settings csiSettings) string {
	driver, server, share := strings.ToLower(settings.take("node_attach_driver")), settings.take("server"), settings.take("share")
	source, subdir := settings.take("source"), settings.take("subdir")
	settings.take("provisioner_driver") // only names the part of democratic-csi that has created the volume
	if driver == "" && s.MountOptions != nil && slices.Contains([]string{"cifs", "smb", "smb3"}, s.MountOptions.FSType) {
		driver = "smb"
	}
	scheme := map[string]string{"": "nfs", "nfs": "nfs", "smb": "smb", "cifs": "smb"}[driver]
	if strings.Count(server, ":") > 1 && !strings.HasPrefix(server, "[") {
		server = "[" + server + "]"
	}
	switch {
	case strings.HasPrefix(source, "//"), strings.HasPrefix(source, `\\`):
		return source + "/" + subdir
	case scheme != "" && server != "" && share != "":
		return scheme + "://" + server + "/" + share + "/" + subdir
	}
	return ""
}

// takeShare is like takeLocation, and adds the mount options and credentials. Its Type is "" for
// another plugin.
func (s *csiSpec) takeShare(settings csiSettings) (spec sharespec.Spec, err error) {
	location, secrets := s.takeLocation(settings), csiSettings(s.Secrets)
	if location == "" {
		return spec, nil
	}
	var options []string
	if s.MountOptions != nil {
		options = s.MountOptions.MountFlags
	}
	options = slices.Concat(options, []string{settings.take("mountOptions"), secrets.take("mountOptions"), secrets.take("mount_flags")})
	if spec, err = sharespec.Parse(location, options...); err != nil || spec.Type != cluster.ShareSMB {
		return spec, err
	}
	spec.Username = shareflags.QualifyUser(secrets.take("domain"), cmp.Or(secrets.take("username"), spec.Username))
	spec.Password = cmp.Or(secrets.take("password"), spec.Password)
	return spec, nil
}

// leftovers names the settings that nothing has taken.
func (s *csiSpec) leftovers() (names []string) {
	networkTypes := []string{"", "nfs", "nfs4", "cifs", "smb", "smb3"}
	for name, isSet := range map[string]bool{
		"name": s.Name != "" && s.Name != s.ID, "external_id": s.ExternalID != "", "topology_request": s.RequestedTopologies != nil,
		"mount_options.fs_type": s.MountOptions != nil && !slices.Contains(networkTypes, s.MountOptions.FSType),
	} {
		if isSet {
			names = append(names, name)
		}
	}
	for block, settings := range map[string]csiSettings{"context": s.Context, "parameters": s.Parameters, "secrets": s.Secrets} {
		for key := range settings {
			names = append(names, block+"."+key)
		}
	}
	slices.Sort(names)
	return names
}

// forRegister translates the specification of existing data. It consumes s.
func (s *csiSpec) forRegister() (out csiVolume, err error) {
	if out.volume, err = s.baseVolume(); err != nil {
		return out, err
	}
	if out.share, err = s.takeShare(s.Context); err != nil {
		return out, err
	}
	if out.share.Type != "" {
		out.volume.Share, out.ignored = &out.share.Share, s.leftovers()
		if s.CapacityMin != "" {
			out.ignored = append(out.ignored, "capacity_min (except for quotas)")
		}
		return out, nil
	}
	register := "cluster volume register -name " + cli.ShellQuote(s.ID) + " -share "
	if parent, _ := s.takeShare(s.Parameters); parent.Type != "" {
		return out, fmt.Errorf("it has parameters and no context, so it describes a new volume: use `cluster volume create`, "+
			"or register the directory that the plugin has created in %s with `%sLOCATION`", &parent.Share, register)
	}
	return out, fmt.Errorf("its context names no NFS or SMB share, and CSI plugins such as %q are not supported: "+
		"mount the storage on the hosts and run `%sPATH`, or create an empty volume with `cluster volume create -class CLASS FILE`",
		cli.TruncateInput(s.PluginID), register)
}

// forCreate translates the specification of a new volume. Its class is the chosen one, or else the one
// with the share of its parameters, or else the one that is named like its plugin. It consumes s.
func (s *csiSpec) forCreate(chosen string, classes []api.StorageClass) (out csiVolume, err error) {
	if out.volume, err = s.baseVolume(); err != nil {
		return out, err
	}
	if chosen == "" && s.takeLocation(maps.Clone(s.Context)) != "" {
		return out, errors.New("its context names an existing share: use `cluster volume register` to keep the data, or -class for an empty volume")
	}
	if chosen == "" {
		if chosen, err = s.findClass(classes); err != nil {
			return out, err
		}
	}
	if mode := csiSettings(s.Parameters).take("mountPermissions"); strings.Trim(mode, "0") != "" {
		out.volume.Parameters = map[string]string{"mode": mode}
	}
	if isBuiltInClass(chosen) {
		out.volume.RequestedCapabilities = out.volume.SingleNodeCapabilities()
	}
	out.volume.Class, out.ignored = chosen, s.leftovers()
	if s.MountOptions != nil && len(s.MountOptions.MountFlags) > 0 {
		out.ignored = append(out.ignored, "mount_options.mount_flags (those of the class apply)")
	}
	return out, nil
}

// findClass removes the parameters that have selected the class.
func (s *csiSpec) findClass(classes []api.StorageClass) (string, error) {
	probe := csiSpec{MountOptions: s.MountOptions, Secrets: maps.Clone(s.Secrets), Parameters: maps.Clone(s.Parameters)}
	csiSettings(probe.Parameters).take("subdir") // the cluster names the directory
	share, err := probe.takeShare(probe.Parameters)
	if err != nil {
		return "", err
	}
	for _, class := range classes {
		if share.Type == "" && class.Name == s.PluginID || share.Type != "" && class.Share != nil && class.Share.String() == share.String() {
			for _, key := range []string{"server", "share", "source"} {
				csiSettings(s.Parameters).take(key)
			}
			return class.Name, nil
		}
	}
	if share.Type == "" {
		return "", fmt.Errorf("CSI plugins such as %q are not supported: choose a class from `cluster storage class list` with -class",
			cli.TruncateInput(s.PluginID))
	}
	add := "cluster storage class add"
	if len(share.Options) > 0 {
		add += " -o " + cli.ShellQuote(strings.Join(share.Options, ","))
	}
	if share.Username != "" {
		add += " -username " + cli.ShellQuote(share.Username)
	}
	return "", fmt.Errorf("no storage class has the share %s: add one with `%s NAME %s`, and run the command again",
		&share.Share, add, cli.ShellQuote(share.String()))
}
