// Package hostaccess finds the task options that give control of a host, other than those that a
// node refuses by default, such as privileged. The servers apply it to a job as submitted, and a node
// to a task after interpolation.
package hostaccess

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// Use is an option value that gives control of the host, or can do so.
type Use struct {
	Task, Driver  string
	Option, Value string
	// Undecided is set if only a node can tell: the value has a reference, or is an unknown device.
	Undecided bool
}

// String names the option, as in `devices "/dev/sda" of task "web"`.
func (u Use) String() string { return fmt.Sprintf("%s %.100q of task %q", u.Option, u.Value, u.Task) }

// Refusal explains why the use is not allowed, and how to allow it.
func (u Use) Refusal() string { return u.refusalReason().Key() }

func (u Use) refusalReason() *cluster.PlacementReason {
	plugin := "docker"
	if slices.Contains(isolatedDrivers, u.Driver) {
		plugin = u.Driver
	}
	return u.reason("gives control of the host", fmt.Sprintf("submit the job with the capability operator:write, "+
		"or set allow_privileged = true in a node's plugin %q config", plugin))
}

func (u Use) reason(problem, remedy string) *cluster.PlacementReason {
	detail := fmt.Sprintf("option %s %s", u, problem)
	return &cluster.PlacementReason{Code: cluster.PlacementHostAccess, Detail: detail, Remedy: remedy}
}

// AllowedOn reports whether the node's configuration allows the use.
func (u Use) AllowedOn(n *cluster.Node) bool {
	return n.AllowsPrivileged(u.Driver) || n.Attributes["driver."+u.Driver+".default_"+u.Option] == "host"
}

// Unmet returns why a restricted job with these uses cannot be placed on the node, or nil.
func Unmet(uses []Use, n *cluster.Node) *cluster.PlacementReason {
	for _, u := range uses {
		switch {
		case u.AllowedOn(n):
		case !u.Undecided:
			return u.refusalReason()
		case n.Attributes[cluster.AttributeHostAccess] == "":
			return u.reason("needs a check that the agent's version lacks", "upgrade a node")
		}
	}
	return nil
}

// OfJob returns the uses of all tasks of the job.
func OfJob(j *cluster.Job) (uses []Use) {
	for i := range j.TaskGroups {
		uses = append(uses, OfGroup(&j.TaskGroups[i])...)
	}
	return uses
}

// OfGroup returns the uses of all tasks of the group.
func OfGroup(g *cluster.TaskGroup) (uses []Use) {
	for i := range g.Tasks {
		uses = append(uses, OfTask(&g.Tasks[i])...)
	}
	return uses
}

// isolatedDrivers run host binaries, and can read the host's /etc with the task's credentials.
var isolatedDrivers = []string{"exec", "exec2", "java", "qemu"}

// SeesHostFiles reports whether the task could read the host's secrets if it became root. A job can
// arrange that without any option, by supplying a setuid binary or the configuration of su.
func SeesHostFiles(t *cluster.Task) bool { return slices.Contains(isolatedDrivers, t.Driver) }

// AnySeesHostFiles reports whether [SeesHostFiles] holds for a task of the job.
func AnySeesHostFiles(j *cluster.Job) bool {
	return slices.ContainsFunc(j.TaskGroups, func(g cluster.TaskGroup) bool {
		return slices.ContainsFunc(g.Tasks, func(t cluster.Task) bool { return SeesHostFiles(&t) })
	})
}

// OfTask returns the uses in a task's config and user.
func OfTask(t *cluster.Task) (uses []Use) {
	check := func(option string, values []string, controlsHost func(string) bool) {
		for _, value := range values {
			if hasReference := strings.Contains(value, "${"); hasReference || controlsHost(value) {
				undecided := hasReference || option == optionDevices && !isSystemDevice(value)
				uses = append(uses, Use{t.Name, t.Driver, option, value, undecided})
			}
		}
	}
	switch {
	case t.HasImage():
		check(optionDevices, devicePaths(t.Config[optionDevices]), func(name string) bool { return !isOrdinaryDevice(name) })
		check("logging", logEndpoints(t.Config["logging"]), isHostFile)
	case SeesHostFiles(t):
		check("user", texts(t.User), isPrivilegedUser)
		check("cap_add", texts(t.Config["cap_add"]), leadsToRoot)
		for _, option := range []string{"pid_mode", "ipc_mode"} {
			check(option, texts(t.Config[option]), func(mode string) bool { return mode == "host" })
		}
	}
	return uses
}

// logEndpoints returns the log driver options that name something for Docker Engine to open.
func logEndpoints(logging any) (values []string) {
	suffixes := []string{"address", "url", "cert", "key", "path", "file"}
	for _, block := range blocks(logging) {
		for _, options := range blocks(block["config"]) {
			for _, name := range slices.Sorted(maps.Keys(options)) {
				if name != "max-file" && slices.ContainsFunc(suffixes, func(s string) bool { return strings.HasSuffix(name, s) }) {
					values = append(values, texts(options[name])...)
				}
			}
		}
	}
	return values
}

// isHostFile reports whether a log endpoint is a file or Unix socket, other than the syslog socket.
func isHostFile(endpoint string) bool {
	scheme, name, isURL := strings.Cut(endpoint, ":")
	if isURL && !strings.Contains(scheme, "/") {
		return slices.Contains([]string{"unix", "unixgram"}, strings.ToLower(scheme)) && name != "///dev/log"
	}
	return strings.Contains(endpoint, "/")
}

// isPrivilegedUser reports whether "USER[:GROUP]" is root, or selects a system group such as shadow.
func isPrivilegedUser(text string) bool {
	const firstOrdinaryID = 1000
	user, group, _ := strings.Cut(text, ":")
	if uid, _ := strconv.ParseInt(user, 10, 64); user == "root" || strings.Trim(user, "+-0123456789") == "" && (uid <= 0 || uid >= 1<<31) {
		return true
	}
	// A UID without an account is also used as the GID.
	if gid, err := strconv.ParseInt(cmp.Or(group, user), 10, 32); err == nil {
		return gid < firstOrdinaryID
	}
	return !slices.Contains([]string{"", user, "nogroup", "nobody", "users"}, group)
}

// leadsToRoot reports whether a capability that nodes allow by default lets a process act as root.
func leadsToRoot(capability string) bool {
	name := strings.TrimPrefix(strings.ToUpper(capability), "CAP_")
	return slices.Contains([]string{"ALL", "CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "SETFCAP", "SETGID", "SETUID", "SYS_CHROOT"}, name)
}

// texts returns the non-empty scalars of an option that is a scalar or a list.
func texts(option any) (all []string) {
	for _, element := range Elements(option) {
		if _, isBlock := element.(map[string]any); !isBlock && element != "" {
			all = append(all, fmt.Sprint(element))
		}
	}
	return all
}

// blocks returns the blocks of an option that is a block or a list.
func blocks(option any) (all []map[string]any) {
	for _, element := range Elements(option) {
		if block, ok := element.(map[string]any); ok {
			all = append(all, block)
		}
	}
	return all
}

// Elements flattens a JSON value into its non-null values other than lists.
func Elements(value any) (all []any) {
	list, isList := value.([]any)
	if !isList && value != nil {
		return []any{value}
	}
	for _, element := range list {
		all = append(all, Elements(element)...)
	}
	return all
}
