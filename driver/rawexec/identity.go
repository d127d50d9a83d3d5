// This file resolves task users and enforces the denied UIDs and GIDs.

package rawexec

import (
	"fmt"
	"os"
	"os/user"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/driver"
)

// idRanges is a set of UIDs or GIDs, written like "0,10-20".
type idRanges []idRange

type idRange struct{ first, last uint32 }

func (all idRanges) contains(id uint32) bool {
	return slices.ContainsFunc(all, func(r idRange) bool { return r.first <= id && id <= r.last })
}

// parseIDs parses the value of an option; "" is the empty set.
func parseIDs(option, text string) (idRanges, error) {
	var all idRanges
	if strings.TrimSpace(text) == "" {
		return nil, nil
	}
	for part := range strings.SplitSeq(text, ",") {
		low, high, both := strings.Cut(part, "-")
		if !both {
			high = low
		}
		first, ok := parseID(strings.TrimSpace(low))
		last, ok2 := parseID(strings.TrimSpace(high))
		if !ok || !ok2 || first > last {
			return nil, fmt.Errorf(`option %q must be numbers and ranges such as "0,10-20": %q is invalid`, option, strings.TrimSpace(part))
		}
		all = append(all, idRange{first, last})
	}
	return all, nil
}

func parseID(text string) (uint32, bool) {
	n, err := strconv.ParseUint(text, 10, 32)
	return uint32(n), err == nil
}

// identity is the user that a task runs as.
type identity struct {
	uid    uint32
	groups []uint32 // primary and supplementary groups
}

// Allow returns an error if the options deny the task's user or one of its groups. plugin is the
// plugin's name, for the message.
func (o Options) Allow(t driver.Task, plugin string) error {
	uids, err := parseIDs("denied_host_uids", o.DeniedUIDs)
	if err != nil {
		return err
	}
	gids, err := parseIDs("denied_host_gids", o.DeniedGIDs)
	if err != nil || uids == nil && gids == nil {
		return err
	}
	ident, err := lookupIdentity(t.User)
	if err != nil {
		return driver.Invalidf("start task %q: %w", t.Name, err)
	}
	name := "the agent's user"
	if t.User != "" {
		name = fmt.Sprintf("user %q", t.User)
	}
	const remedy = "set another `user` for the task"
	if uids.contains(ident.uid) {
		return driver.Invalidf(`start task %q: %s has UID %d, which this node's plugin %q denies (denied_host_uids): %s`, t.Name, name, ident.uid, plugin, remedy)
	}
	for _, gid := range ident.groups {
		if gids.contains(gid) {
			return driver.Invalidf(`start task %q: %s is in group %d, which this node's plugin %q denies (denied_host_gids): %s`, t.Name, name, gid, plugin, remedy)
		}
	}
	return nil
}

// LookupIDs resolves a task's user on this host. It returns "uid:gid" and the supplementary GIDs.
func LookupIDs(user string) (own string, supplementary []string, err error) {
	ident, err := lookupIdentity(user)
	if err != nil {
		return "", nil, err
	}
	last := len(ident.groups) - 1
	for _, gid := range ident.groups[:last] {
		supplementary = append(supplementary, strconv.FormatUint(uint64(gid), 10))
	}
	return fmt.Sprintf("%d:%d", ident.uid, ident.groups[last]), supplementary, nil
}

// lookupIdentity resolves "name", "1000", "name:group" or "1000:1000" on this host. "" means this
// process's user, which is also the supervisor's. An unknown UID is also used as the GID.
func lookupIdentity(text string) (identity, error) {
	if text == "" {
		own, err := os.Getgroups()
		if err != nil {
			return identity{}, fmt.Errorf("look up own groups: %w", err)
		}
		ident := identity{uid: uint32(os.Geteuid()), groups: []uint32{uint32(os.Getegid())}}
		for _, gid := range own {
			ident.groups = append(ident.groups, uint32(gid))
		}
		return ident, nil
	}
	name, group, _ := strings.Cut(text, ":")
	id, numeric := parseID(name)
	found, err := user.Lookup(name)
	if err != nil && numeric {
		found, err = user.LookupId(name)
	}
	ident := identity{uid: id}
	primary := id
	switch {
	case err == nil:
		ident.uid, _ = parseID(found.Uid)
		primary, _ = parseID(found.Gid)
		supplementary, err := found.GroupIds()
		if err != nil {
			return identity{}, fmt.Errorf("look up groups of user %q: %w", name, err)
		}
		for _, text := range supplementary {
			if gid, ok := parseID(text); ok {
				ident.groups = append(ident.groups, gid)
			}
		}
	case !numeric:
		return identity{}, fmt.Errorf("look up user %q: no such user on this host", name)
	}
	if group != "" {
		var ok bool
		if found, err := user.LookupGroup(group); err == nil {
			primary, ok = parseID(found.Gid)
		} else {
			primary, ok = parseID(group)
		}
		if !ok {
			return identity{}, fmt.Errorf("look up group %q: no such group on this host", group)
		}
	}
	ident.groups = append(ident.groups, primary)
	return ident, nil
}
