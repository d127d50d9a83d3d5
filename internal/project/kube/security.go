// This file translates the security contexts of a pod and a container.

package kube

import (
	"slices"
	"strconv"
	"strings"
)

func (t *taskBuilder) security() {
	pod, own := t.pod.get("securityContext"), t.container.get("securityContext")
	inherited := func(key string) field { return own.get(key).or(pod.get(key)) }
	user, group := inherited("runAsUser").int(-1), inherited("runAsGroup").int(-1)
	switch {
	case user >= 0 && group >= 0:
		t.task.Put("user", strconv.Itoa(user)+":"+strconv.Itoa(group))
	case user >= 0:
		t.task.Put("user", strconv.Itoa(user))
	case group >= 0:
		t.config.Put("run_as_group", group)
	}
	if f := inherited("runAsNonRoot"); f.bool() && user == 0 {
		f.fail("it contradicts runAsUser 0: set it to false in this container")
	} else {
		t.config.Set("run_as_non_root", f.bool() && user < 0)
	}
	var groups []string
	if t.fsGroup >= 0 {
		groups = append(groups, strconv.Itoa(t.fsGroup))
	}
	for _, f := range pod.get("supplementalGroups").list() {
		groups = append(groups, strconv.Itoa(f.int(0)))
	}
	t.config.Set("group_add", groups)
	t.config.Set("privileged", own.get("privileged").bool()).Set("readonly_rootfs", own.get("readOnlyRootFilesystem").bool())
	t.config.Set("cap_add", capabilities(own.get("capabilities", "add"))).Set("cap_drop", capabilities(own.get("capabilities", "drop")))

	var options []string
	if !own.get("allowPrivilegeEscalation").boolOr(true) {
		options = append(options, "no-new-privileges")
	}
	if own.get("procMount").oneOf("Default", "Unmasked") == "Unmasked" {
		options = append(options, "systempaths=unconfined")
	}
	if profile, isLocal := strings.CutPrefix(t.meta.node.Str("annotations", "container.apparmor.security.beta.kubernetes.io/"+t.taskName), "localhost/"); isLocal &&
		!inherited("appArmorProfile").exists() {
		options = append(options, "apparmor="+profile)
	}
	t.config.Set("security_opt", slices.Concat(options, profiles(inherited("seccompProfile"), inherited("appArmorProfile"))))
	inherited("seLinuxOptions").noEffect("containers get no SELinux labels")
	inherited("windowsOptions").ignore()
	pod.ignore("seLinuxChangePolicy")
	pod.get("supplementalGroupsPolicy").noEffect("the user also has the groups from the image's /etc/group", "Merge")
	t.namespaces(pod)
}

func capabilities(f field) (names []string) {
	for _, name := range f.strs() {
		names = append(names, strings.TrimPrefix(strings.ToLower(name), "cap_"))
	}
	return names
}

// profiles returns the security options for a seccomp and an AppArmor profile.
func profiles(seccomp, appArmor field) (options []string) {
	types := []string{"RuntimeDefault", "Unconfined", "Localhost"}
	switch seccomp.get("type").oneOf(types...) {
	case "Unconfined":
		options = append(options, "seccomp=unconfined")
	case "Localhost":
		seccomp.ignore()
		seccomp.report(Unprotected, "profiles on the node are not supported, so the default profile applies: use RuntimeDefault")
	}
	switch appArmor.get("type").oneOf(types...) {
	case "Unconfined":
		options = append(options, "apparmor=unconfined")
	case "Localhost":
		options = append(options, "apparmor="+appArmor.get("localhostProfile").required())
	}
	return options
}

// namespaces translates the pod's settings for Linux namespaces and the runtime.
func (t *taskBuilder) namespaces(security field) {
	if t.pod.get("hostPID").bool() {
		t.config.Put("pid_mode", "host")
	}
	if t.pod.get("hostIPC").bool() {
		t.config.Put("ipc_mode", "host")
	}
	if f := t.pod.get("hostUsers"); !f.boolOr(true) {
		f.report(Unprotected, "user namespaces are not supported, so the containers have the host's user IDs: remove it, and set runAsUser")
	}
	t.config.Set("runtime", t.runtime())
	sysctls := map[string]string{}
	for _, s := range security.get("sysctls").list() {
		sysctls[s.get("name").required()] = s.get("value").str()
	}
	t.config.Set("sysctl", sysctls)
}
