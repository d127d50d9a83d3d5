// This file turns a share into the arguments of mount(2). The kernel's clients need no mount helper.

package shares

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// mountCall is one attempt to mount a share. Its data can contain a password.
type mountCall struct {
	source, filesystem, data string
	flags                    []string // those of the options that are in genericOptions
}

// genericOptions are passed as flags, whatever the file system.
var genericOptions = []string{"ro", "rw", "suid", "nosuid", "dev", "nodev", "exec", "noexec", "sync", "async", "dirsync",
	"atime", "noatime", "diratime", "nodiratime", "relatime", "norelatime", "strictatime"}

// helperOptions are for mount(8) and systemd. The kernel would refuse them.
var helperOptions = []string{"defaults", "auto", "noauto", "_netdev", "nofail", "bg", "fg", "retry", "users", "nouser", "comment"}

// nfsVersions are tried in order, unless the options name one.
var nfsVersions = []string{"4.2", "4.1", "4.0", "3"}

// optionList holds mount options, each NAME or NAME=VALUE.
type optionList []string

func optionName(option string) string {
	name, _, _ := strings.Cut(option, "=")
	return name
}

// value returns that of the last option with one of the names.
func (l optionList) value(names ...string) (value string, found bool) {
	for _, option := range l {
		if name, text, _ := strings.Cut(option, "="); slices.Contains(names, name) {
			value, found = text, true
		}
	}
	return value, found
}

// withDefault adds an option, unless the list has it or one of the alternatives.
func (l optionList) withDefault(option string, alternatives ...string) optionList {
	if _, found := l.value(append(alternatives, optionName(option))...); found {
		return l
	}
	return append(slices.Clip(l), option)
}

// mountCalls returns the attempts to mount a share at an address, in order. hasStatd tells whether
// rpc.statd runs, without which NFSv3 cannot lock files on the server.
func mountCalls(share *cluster.Share, credentials api.ShareCredentials, address netip.Addr, hasStatd bool) (calls []mountCall) {
	var flags, options optionList
	for _, option := range optionList(share.Options).withDefault("nosuid", "suid").withDefault("nodev", "dev") {
		switch name := optionName(option); {
		case slices.Contains(genericOptions, option):
			flags = append(flags, option)
		case !slices.Contains(helperOptions, name) && !strings.HasPrefix(name, "x-"):
			options = append(options, option)
		}
	}
	options = options.withDefault("hard", "soft", "softerr")
	if share.Type == cluster.ShareSMB {
		return []mountCall{{"//" + share.Server + share.Path, "cifs", smbData(options, credentials, address), flags}}
	}
	// A cache of its own ends with the mount, and another node may create the files that this one missed.
	options = append(options.withDefault("nosharecache", "sharecache").withDefault("lookupcache=positive"), "addr="+address.String())
	if address.Is6() {
		options = options.withDefault("proto=tcp6", "tcp", "udp", "rdma")
	}
	versions := nfsVersions
	switch version, found := options.value("vers", "nfsvers"); {
	case found && version == "4":
		if _, exact := options.value("minorversion"); exact {
			versions = []string{version}
		} else {
			versions = nfsVersions[:3]
		}
	case found:
		versions = []string{version}
	}
	options = slices.DeleteFunc(options, func(o string) bool { return optionName(o) == "vers" || optionName(o) == "nfsvers" })
	for _, version := range versions {
		own := append(slices.Clone(options), "vers="+version)
		if !strings.HasPrefix(version, "4") && !hasStatd {
			own = own.withDefault("nolock", "lock", "local_lock")
		}
		calls = append(calls, mountCall{share.Host() + ":" + share.Path, "nfs", strings.Join(own, ","), flags})
	}
	return calls
}

// smbData lets tasks of any user write, as SMB checks only the account of the mount.
func smbData(options optionList, credentials api.ShareCredentials, address netip.Addr) string {
	options = options.withDefault("nosharesock").withDefault("mfsymlinks", "sfu", "unix", "posix", "linux")
	if _, owned := options.value("uid", "file_mode", "dir_mode", "unix", "posix", "linux"); !owned {
		options = append(options, "file_mode=0777", "dir_mode=0777").withDefault("noperm", "perm") // or only root could chmod
	}
	options = slices.DeleteFunc(options, func(o string) bool { return o == "guest" })
	user := cmp.Or(credentials.Username, "guest") // Samba lets an anonymous session write only to the top directory
	if domain, name, found := strings.Cut(strings.ReplaceAll(user, "/", `\`), `\`); found {
		options, user = options.withDefault("domain="+domain, "dom", "workgroup"), name
	}
	escape := strings.NewReplacer(",", ",,").Replace
	return strings.Join(append(options, "ip="+address.String(), "username="+escape(user), "password="+escape(credentials.Password)), ",")
}
