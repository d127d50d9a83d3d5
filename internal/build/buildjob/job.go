// This file turns a build request into a job, and decides what a namespace allows.

package buildjob

import (
	"cmp"
	"encoding/json"
	"fmt"
	"path"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
)

// TaskName is the name of a build job's only group, and of its only task.
const TaskName = "build"

// MetaImage is the key of the job's metadata that names the image, fully qualified.
const MetaImage = "image"

// The reservations of a build that requests none.
const (
	defaultCPU    = 500 // MHz
	burstMemoryMB = 256
	// Under a memory quota a build cannot burst, so it reserves more, or what is left.
	quotaMemoryMB, minQuotaMemoryMB = 1024, 128
)

// maxAmount keeps the amounts of a request from overflowing when they are converted to bytes.
const maxAmount = 1 << 30

// Request has the fields of api.ImageBuildRequest. Zero values are defaults.
type Request struct {
	Architecture          string
	NodePool, NetworkMode string
	CPU                   int
	CPULimit              int
	MemoryMB, DiskMB      int
	Timeout               time.Duration
	MemoryMaxMB           int
}

// Check validates a request.
func (r Request) Check() error {
	invalid := func(format string, args ...any) error { return cluster.Errorf(cluster.CodeInvalid, format, args...) }
	switch {
	case r.Architecture != "" && !cluster.IsName(r.Architecture, "_"):
		return invalid("invalid architecture %.40q: use a name such as amd64 or arm64", r.Architecture)
	case r.NetworkMode != "" && r.NetworkMode != NetworkNone && r.NetworkMode != NetworkHost:
		return invalid("invalid network mode %.40q: use %s or %s, or omit it", r.NetworkMode, NetworkNone, NetworkHost)
	case r.MemoryMaxMB > 0 && r.MemoryMaxMB < r.MemoryMB:
		return invalid("the memory limit of %d MB is below the reservation of %d MB: raise -memory-max, or lower -memory", r.MemoryMaxMB, r.MemoryMB)
	case r.Timeout < 0 || r.Timeout > MaxTimeout:
		return invalid("invalid timeout %s: use a positive duration of at most %s", r.Timeout, MaxTimeout)
	}
	names := []string{"CPU reservation", "CPU limit", "memory limit", "memory limit", "disk limit"}
	for i, amount := range []int{r.CPU, r.CPULimit, r.MemoryMB, r.MemoryMaxMB, r.DiskMB} {
		if amount < 0 || amount > maxAmount {
			return invalid("invalid %s %d: use a number from 1 to %d, or omit it", names[i], amount, maxAmount)
		}
	}
	return nil
}

// repository returns a fully qualified image name without its tag.
func repository(image string) string { return (&cluster.PushedImage{Name: image}).Repository() }

// idPrefix returns the job ID of an image's builds, without the random part.
func idPrefix(image string) string {
	const infix, randomLength = "/build-", 8
	base := path.Base(repository(image))
	return base[:min(len(base), cluster.MaxNameLength-len(infix)-randomLength)] + infix
}

// JobID returns the ID of a job that builds the image, such as shop/build-0a1b2c3d.
func JobID(image string, random [4]byte) string { return fmt.Sprintf("%s%x", idPrefix(image), random) }

// IsJobID reports whether id can be a result of JobID for the image.
func IsJobID(id, image string) bool { return strings.HasPrefix(id, idPrefix(image)) }

// IsBuild reports whether a job has the form of a build job.
func IsBuild(job *cluster.Job) bool {
	return job.Type == cluster.JobTypeBatch && len(job.TaskGroups) == 1 && len(job.TaskGroups[0].Tasks) == 1 &&
		job.TaskGroups[0].Tasks[0].Driver == Driver && IsJobID(job.ID, job.Meta[MetaImage])
}

// Builds reports whether a job is a build job of the image's repository.
func Builds(job *cluster.Job, image string) bool {
	return IsBuild(job) && repository(job.Meta[MetaImage]) == repository(image)
}

// Architecture returns the architecture that a build job is constrained to, or "".
func Architecture(job *cluster.Job) string {
	for _, c := range job.Constraints {
		if c.LTarget == architectureTarget {
			return c.RTarget
		}
	}
	return ""
}

// Spec is all that a build job is made from.
type Spec struct {
	Request       // with the architecture and the node pool filled in
	ID, Image     string
	Namespace     *cluster.Namespace
	PreferredNode cluster.ID
	// MemoryLeftMB is what the namespace's quota has left, or negative if it does not limit memory.
	MemoryLeftMB int
}

// HasMemoryLimit reports whether the job sets a memory limit apart from its reservation.
func (s Spec) HasMemoryLimit() bool { return s.MemoryMaxMB > 0 && s.MemoryLeftMB < 0 }

// Job returns the build job. It runs at most once, because only the attached CLI can drive it.
func (s Spec) Job() (*cluster.Job, error) {
	type object = map[string]any
	config, memory := object{}, s.MemoryMB
	constraints := []object{{"LTarget": architectureTarget, "Operand": "=", "RTarget": s.Architecture}}
	switch {
	case s.HasMemoryLimit():
		memory, config["memory_limit"] = cmp.Or(memory, min(burstMemoryMB, s.MemoryMaxMB)), s.MemoryMaxMB
		constraints = append(constraints, object{"LTarget": "${attr." + MemoryLimitAttribute + "}", "Operand": "=", "RTarget": "1"})
	case s.MemoryMaxMB > 0: // a quota counts only what is reserved
		memory = s.MemoryMaxMB
	case memory > 0:
	case s.MemoryLeftMB < 0:
		memory, config["memory_burst"] = burstMemoryMB, true
	default:
		memory = min(quotaMemoryMB, max(s.MemoryLeftMB, minQuotaMemoryMB))
	}
	if s.NetworkMode != "" {
		config["network_mode"] = s.NetworkMode
	}
	for option, value := range map[string]int{"timeout_seconds": int((s.Timeout + time.Second - 1) / time.Second), "disk_limit": s.DiskMB, "cpu_limit": s.CPULimit} {
		if value > 0 {
			config[option] = value
		}
	}
	group := object{"Name": TaskName, "Count": 1,
		"RestartPolicy":    object{"Attempts": 0, "Mode": "fail"},
		"ReschedulePolicy": object{"Attempts": 0, "Unlimited": false},
		// Without lost_after, the allocation would stay unknown and never be garbage collected.
		"Disconnect": object{"Replace": false, "LostAfter": time.Second},
		"Tasks": []object{{"Name": TaskName, "Driver": Driver, "Config": config, "KillTimeout": 2 * time.Second,
			"LogConfig": object{"Disabled": true},
			"Resources": object{"CPU": cmp.Or(s.CPU, defaultCPU), "MemoryMB": memory}}}}
	// A group without a network block counts as mode "host", also if its task has its own network.
	if s.NetworkMode != NetworkHost && allowsHostNetwork(s.Namespace) != nil {
		group["Networks"] = []object{{"Mode": cmp.Or(s.NetworkMode, "bridge")}}
	}
	text, err := json.Marshal(object{"ID": s.ID, "Namespace": s.Namespace.Name, "Type": cluster.JobTypeBatch, "NodePool": s.NodePool,
		"Meta":        object{MetaImage: s.Image},
		"Constraints": constraints,
		// A job's only affinity adds 1 to the score, which bin packing cannot outweigh.
		"Affinities": []object{{"LTarget": "${node.unique.id}", "Operand": "=", "RTarget": s.PreferredNode.String(), "Weight": 100}},
		"TaskGroups": []object{group}})
	if err != nil {
		return nil, err
	}
	return cluster.DecodeJob(text)
}

// AllowsBuilds returns an error if the namespace's driver rules forbid builds. A build runs
// containers, so a ban of the docker driver covers it.
func AllowsBuilds(ns *cluster.Namespace) error {
	c := ns.Capabilities
	if c == nil {
		return nil
	}
	switch banned := (cluster.NamespaceCapabilities{DisabledTaskDrivers: c.DisabledTaskDrivers}); {
	case !allows(banned, "docker"), !allows(banned, Driver):
		return cluster.Errorf(cluster.CodeRejected, "namespace %q does not allow builds, because its disabled_task_drivers match %q or %q: use another namespace", ns.Name, "docker", Driver)
	case !allows(cluster.NamespaceCapabilities{EnabledTaskDrivers: c.EnabledTaskDrivers}, Driver):
		return cluster.Errorf(cluster.CodeRejected, "namespace %q does not allow builds: add %q to its enabled_task_drivers, or use another namespace", ns.Name, Driver)
	}
	return nil
}

func allowsHostNetwork(ns *cluster.Namespace) error {
	if c := ns.Capabilities; c != nil && !allows(cluster.NamespaceCapabilities{EnabledNetworkModes: c.EnabledNetworkModes, DisabledNetworkModes: c.DisabledNetworkModes}, Driver) {
		return cluster.Errorf(cluster.CodeRejected, "namespace %q does not allow network mode %q: use another", ns.Name, NetworkHost)
	}
	return nil
}

// allows reports whether the rules allow a task of the driver in a group without a network block.
func allows(rules cluster.NamespaceCapabilities, driver string) bool {
	probe := cluster.Job{TaskGroups: []cluster.TaskGroup{{Tasks: []cluster.Task{{Driver: driver}}}}}
	return (&cluster.Namespace{Capabilities: &rules}).Allows(&probe) == nil
}

// Admit returns an error if the namespace does not allow a job for which IsBuild is true. Anyone who
// may submit jobs can write such a job, so options of unexpected types count as the permissive value.
func Admit(ns *cluster.Namespace, job *cluster.Job, memoryQuota bool) error {
	if err := AllowsBuilds(ns); err != nil {
		return err
	}
	for option, value := range job.TaskGroups[0].Tasks[0].Config {
		switch {
		case memoryQuota && (strings.EqualFold(option, "memory_burst") && value != false || strings.EqualFold(option, "memory_limit")):
			return cluster.Errorf(cluster.CodeRejected, "job %q sets %s, but quota %q limits the memory of namespace %q: remove the option", job.ID, strings.ToLower(option), ns.Quota, ns.Name)
		case strings.EqualFold(option, "network_mode") && value != "" && value != NetworkNone:
			if err := allowsHostNetwork(ns); err != nil {
				return err
			}
		}
	}
	return ns.Allows(job)
}
