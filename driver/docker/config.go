// This file decodes a task's config block and checks it against the node's allow lists.

package docker

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/policy/containerpolicy"
)

// taskConfig is a task's `config` block.
type taskConfig struct {
	Image         string            `config:"image,required"`
	Command       string            `config:"command"`
	Args          []string          `config:"args"`
	Entrypoint    []string          `config:"entrypoint"`
	UnsetEnv      []string          `config:"unset_env"` // variables of the image
	ContainerName string            `config:"container_name"`
	Ports         []string          `config:"ports"`
	PortMap       map[string]string `config:"port_map"` // container port by port label
	NetworkMode   string            `config:"network_mode"`
	MACAddress    string            `config:"mac_address"`
	Hostname      string            `config:"hostname"`
	DNSServers    []string          `config:"dns_servers"`
	DNSSearch     []string          `config:"dns_search_domains"`
	DNSOptions    []string          `config:"dns_options"`
	ExtraHosts    []string          `config:"extra_hosts"`
	Volumes       []string          `config:"volumes"`
	VolumeDriver  string            `config:"volume_driver"` // if "", the sources in Volumes are paths
	Mount         []mountConfig     `config:"mount"`
	Mounts        []mountConfig     `config:"mounts"`
	Devices       []deviceConfig    `config:"devices"`
	Auth          *authConfig       `config:"auth,secret"`
	AuthSoftFail  bool              `config:"auth_soft_fail"`
	ForcePull     bool              `config:"force_pull"`
	// `docker save` archive in the allocation directory that contains the image
	Load             string            `config:"load"`
	ImagePullTimeout string            `config:"image_pull_timeout"`
	Privileged       bool              `config:"privileged"`
	CapAdd           []string          `config:"cap_add"`
	CapDrop          []string          `config:"cap_drop"`
	SecurityOpt      []string          `config:"security_opt"`
	CPUHardLimit     bool              `config:"cpu_hard_limit"`
	CPUPeriod        int64             `config:"cpu_cfs_period"`
	CPULimit         float64           `config:"cpu_limit"`         // cores
	MemoryHardLimit  int64             `config:"memory_hard_limit"` // MB, or noMemoryLimit
	PidsLimit        int64             `config:"pids_limit"`
	ShmSize          int64             `config:"shm_size"` // bytes
	OOMScoreAdj      int               `config:"oom_score_adj"`
	Ulimit           map[string]string `config:"ulimit"`
	Sysctl           map[string]string `config:"sysctl"`
	StorageOpt       map[string]string `config:"storage_opt"`
	UsernsMode       string            `config:"userns_mode"`
	PidMode          string            `config:"pid_mode"`
	IpcMode          string            `config:"ipc_mode"`
	UtsMode          string            `config:"uts_mode"`
	Cgroupns         string            `config:"cgroupns"`
	ReadonlyRootfs   bool              `config:"readonly_rootfs"`
	Init             bool              `config:"init"`
	TTY              bool              `config:"tty"`
	Interactive      bool              `config:"interactive"`
	Attach           bool              `config:"attach"` // see package attach
	WorkDir          string            `config:"work_dir"`
	Runtime          string            `config:"runtime"`
	Labels           map[string]string `config:"labels"`
	GroupAdd         []string          `config:"group_add"`
	RunAsGroup       *int64            `config:"run_as_group"`
	RunAsNonRoot     bool              `config:"run_as_non_root"`
	Healthchecks     healthConfig      `config:"healthchecks"`
	Logging          loggingConfig     `config:"logging"`
	ExistsAttempts   int               `config:"container_exists_attempts"`
	CpusetCpus       string            `config:"cpuset_cpus"`
}

type mountConfig struct {
	Type          string        `config:"type"`
	Target        string        `config:"target,required"`
	Source        string        `config:"source"`
	Readonly      bool          `config:"readonly"`
	BindOptions   bindOptions   `config:"bind_options"`
	TmpfsOptions  tmpfsOptions  `config:"tmpfs_options"`
	VolumeOptions volumeOptions `config:"volume_options"`
}

type bindOptions struct {
	Propagation string `config:"propagation"`
}

type tmpfsOptions struct {
	Size int64  `config:"size"` // bytes
	Mode string `config:"mode"` // see parseFileMode
	Exec bool   `config:"exec"`
	UID  int64  `config:"uid"` // the owner of its top directory
	GID  int64  `config:"gid"`
}

type volumeOptions struct {
	NoCopy       bool                `config:"no_copy"`
	Labels       map[string]string   `config:"labels"`
	DriverConfig volumeDriverOptions `config:"driver_config"`
}

type volumeDriverOptions struct {
	Name    string            `config:"name"`
	Options map[string]string `config:"options"`
}

type deviceConfig struct {
	HostPath      string `config:"host_path,required"`
	ContainerPath string `config:"container_path"`
	Permissions   string `config:"cgroup_permissions"`
}

type authConfig struct {
	Username      string `config:"username"`
	Password      string `config:"password"`
	Email         string `config:"email"`
	ServerAddress string `config:"server_address"`
}

// unsupportedTaskOptions are options of Nomad's docker driver that this driver does not support
// yet.
var unsupportedTaskOptions = []string{
	"network_aliases", "ipv4_address", "ipv6_address", "static_ips", "advertise_ipv6_address",
	"isolation",
}

// CheckConfig checks the option names and types of a task's config as written in a job.
func CheckConfig(config map[string]any) []driver.ConfigError {
	return driver.CheckConfig(config, new(taskConfig), unsupportedTaskOptions...)
}

// decodeTask decodes a task's config and checks it against what the node allows.
func (o Options) decodeTask(t driver.Task) (taskConfig, error) {
	o = o.forTask(t)
	var c taskConfig
	if err := driver.DecodeTask(translateTask(t), &c, unsupportedTaskOptions...); err != nil {
		return c, err
	}
	var errs []string
	if err := c.applyGroupDNS(t); err != nil {
		errs = append(errs, err.Error())
	}
	if _, err := parseMAC(c.MACAddress); err != nil {
		errs = append(errs, `option "mac_address": `+err.Error())
	}
	if !o.selinux { // as in Docker and Podman, labels mean nothing on such a host
		c.SecurityOpt = slices.DeleteFunc(c.SecurityOpt, isSELinuxLabel)
	}
	deny := func(option, value, remedy string) {
		errs = append(errs, "option \""+option+"\": "+value+" is not allowed on this node: "+remedy)
	}
	if c.Privileged && !o.AllowPrivileged {
		deny("privileged", "true", "set allow_privileged in its docker plugin config")
	}
	for _, name := range c.CapAdd {
		if !o.allowsCap(name) {
			deny("cap_add", name, "set "+containerpolicy.AllowCapsSetting(o.AllowCaps, c.CapAdd)+" in its docker plugin config")
		}
	}
	for _, value := range c.SecurityOpt {
		if value != "no-new-privileges" && value != "no-new-privileges:true" && value != "no-new-privileges=true" && !o.AllowPrivileged {
			deny("security_opt", value, "set allow_privileged in its docker plugin config")
		}
	}
	for _, mode := range []struct {
		option, value string
		allowed       []string
	}{
		{"userns_mode", c.UsernsMode, o.AllowedModes.Userns},
		{"pid_mode", c.PidMode, o.AllowedModes.Pid},
		{"ipc_mode", c.IpcMode, o.AllowedModes.Ipc},
		{"uts_mode", c.UtsMode, o.AllowedModes.Uts},
	} {
		isolated := mode.value == "" || mode.value == "private" || mode.value == "none"
		if !isolated && !o.AllowPrivileged && !slices.Contains(mode.allowed, mode.value) {
			deny(mode.option, mode.value, "set allowed_modes or allow_privileged in its docker plugin config")
		}
	}
	if c.Runtime != "" && !slices.Contains(o.AllowRuntimes, c.Runtime) {
		deny("runtime", c.Runtime, "its docker plugin config allows "+strings.Join(o.AllowRuntimes, " "))
	}
	if err := c.checkUnsetEnv(); err != nil {
		errs = append(errs, `option "unset_env": `+err.Error())
	}
	if err := c.checkRunAsGroup(); err != nil {
		errs = append(errs, `option "run_as_group": `+err.Error())
	}
	if err := checkContainerName(c.ContainerName); err != nil {
		errs = append(errs, `option "container_name": `+err.Error())
	}
	errs = append(errs, c.checkLineBreaks()...)
	if err := checkPullTimeout(c.ImagePullTimeout); err != nil {
		errs = append(errs, `option "image_pull_timeout": `+err.Error())
	}
	if err := c.Healthchecks.check(); err != nil {
		errs = append(errs, `option "healthchecks": `+err.Error())
	}
	if err := c.checkCPULimit(); err != nil {
		errs = append(errs, `option "cpu_limit": `+err.Error())
	}
	if len(errs) > 0 {
		return c, driver.Invalidf("config of task %q: %s", t.Name, strings.Join(errs, "; "))
	}
	return c, nil
}

// isSELinuxLabel reports whether an entry of security_opt sets or disables an SELinux label.
func isSELinuxLabel(option string) bool {
	return strings.HasPrefix(option, "label=") || strings.HasPrefix(option, "label:")
}

func (c taskConfig) checkUnsetEnv() error {
	if slices.ContainsFunc(c.UnsetEnv, func(name string) bool { return name == "" || strings.ContainsAny(name, "=\x00") }) {
		return errors.New("it must list only the names of variables")
	}
	return nil
}

func checkPullTimeout(text string) error {
	if _, err := parseDuration(text); err != nil {
		return fmt.Errorf(`%q must be a duration such as "5m"`, text)
	}
	return nil
}

func (o Options) allowsCap(name string) bool {
	return len(containerpolicy.MissingCaps(o.AllowCaps, []string{name})) == 0
}

// capChanges returns the capabilities to add to and drop from Docker's defaults.
func (o Options) capChanges(c taskConfig) (add, drop []string) {
	for _, name := range c.CapAdd {
		add = append(add, capName(name))
	}
	for _, name := range c.CapDrop {
		drop = append(drop, capName(name))
	}
	for _, name := range defaultCaps {
		if !o.allowsCap(name) && !slices.Contains(drop, name) && !slices.Contains(drop, "ALL") {
			drop = append(drop, name)
		}
	}
	return add, drop
}
