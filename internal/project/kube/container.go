// This file translates a container: its image, command and resources.

package kube

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"maps"
	"math"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/text/hclblock"
	"github.com/cluster/cluster/internal/text/registryhost"
)

// taskBuilder translates one container.
type taskBuilder struct {
	*jobBuilder
	container    field
	taskName     string
	task, config *hclblock.Block
	env          map[string]text
	usesSecret   bool            // a setting refers to the secret block
	rendered     map[string]bool // the destinations of its templates
}

// container returns the task of a container. initOrder is 0 unless it is an init container.
func (b *jobBuilder) container(c field, initOrder int) *hclblock.Block {
	t := &taskBuilder{jobBuilder: b, container: c, taskName: c.get("name").required(), env: map[string]text{}, rendered: map[string]bool{}}
	if t.taskName != "" && !dnsLabelShape().MatchString(t.taskName) {
		c.get("name").fail("invalid name: use up to 63 lowercase letters, digits and dashes")
	}
	c.ignore("stdinOnce", "resizePolicy")
	t.task = new(hclblock.Block).Block("task", t.taskName).Put("driver", "docker")
	t.task.Put("grace_period", max(b.pod.get("terminationGracePeriodSeconds").seconds(30), time.Second))
	if file := c.get("terminationMessagePath").str(); file != "" && file != cluster.DefaultTerminationLog && b.podRules {
		t.task.Put("termination_log", path.Join("/", file))
	}
	t.task.Set("termination_log_fallback", c.get("terminationMessagePolicy").oneOf("File", "FallbackToLogsOnError") != "File" && b.podRules)
	isSidecar := initOrder > 0 && restartsAlways(c)
	if initOrder > 0 {
		t.task.Block("lifecycle").Put("hook", "prestart").Put("order", initOrder).Set("sidecar", isSidecar)
	}
	t.config = t.task.Block("config")
	t.environment()
	t.image()
	t.config.Set("entrypoint", t.arguments(c.get("command"))).Set("args", t.arguments(c.get("args")))
	t.config.Set("work_dir", c.get("workingDir").str()).Set("tty", c.get("tty").bool()).Set("interactive", c.get("stdin").bool())
	t.hosts()
	t.security()
	t.resources()
	t.config.Block("healthchecks").Put("disable", true) // Kubernetes ignores an image's HEALTHCHECK
	t.mounts()
	if initOrder == 0 || isSidecar {
		t.probes()
		t.hooks()
		t.backupActions()
	}
	if t.usesSecret {
		t.task.Block("secret", secretBlock).Put("provider", "nomad").Put("path", b.job.Variable)
	}
	b.restartPolicy(t.task, isSidecar)
	return t.task
}

// restartsAlways reports whether an init container is a sidecar.
func restartsAlways(c field) bool { return c.get("restartPolicy").str() == "Always" }

func (t *taskBuilder) hosts() {
	if t.usesHostNetwork() {
		t.config.Put("network_mode", "host")
	}
	var hosts []string
	for _, alias := range t.pod.get("hostAliases").list() {
		address := alias.get("ip").required()
		for _, name := range alias.get("hostnames").strs() {
			hosts = append(hosts, name+":"+address)
		}
	}
	t.config.Set("extra_hosts", hosts)
}

// image pins the image to a digest. With a pull secret that can fail, and the task then follows its policy.
func (t *taskBuilder) image() {
	name := strings.TrimSpace(t.container.get("image").required())
	policy := t.container.get("imagePullPolicy").oneOf(defaultPullPolicy(name), "Always", "IfNotPresent", "Never")
	resolved := t.record.Images[name]
	t.config.Put("image", cmp.Or(resolved.Reference, name))
	var auth *project.RegistryAuth
	if credentials, found := t.pullCredentials(registryhost.OfImage(name)); found {
		auth = &project.RegistryAuth{Username: credentials.Username, Password: credentials.Password}
		forced := policy == "Always" && resolved.Reference == ""
		t.config.Set("force_pull", forced)
		if o := t.workload.object; forced && !o.RunsOnce() && o.Kind != CronJob {
			t.container.get("image").warn("the image is not pinned, so each start needs the registry, even in a failover: set imagePullPolicy: IfNotPresent")
		}
		t.config.Block("auth").Put("username", t.expression(t.secret("pull_"+t.taskName+".username", credentials.Username))).
			Put("password", t.expression(t.secret("pull_"+t.taskName+".password", credentials.Password)))
	}
	if resolved.Content != "" {
		t.task.Put("meta", map[string]string{project.MetaKubeImage: resolved.Content})
	}
	if policy != "Never" {
		t.job.Images = append(t.job.Images, project.ImageSource{Name: name, Service: t.job.ID, CanPull: true, Auth: auth,
			AlwaysPull: policy == "Always" && t.object.Applied})
	}
}

func defaultPullPolicy(image string) string {
	name, _, hasDigest := strings.Cut(image, "@")
	_, tag, _ := strings.Cut(name[strings.LastIndexByte(name, '/')+1:], ":")
	if tag == "latest" || tag == "" && !hasDigest {
		return "Always"
	}
	return "IfNotPresent"
}

// registryLogin is an entry in Docker's configuration file.
type registryLogin struct{ Username, Password, Auth string }

// pullCredentials searches the pull secrets of the pod, or else of its ServiceAccount.
func (t *taskBuilder) pullCredentials(registry string) (_ registryLogin, found bool) {
	references := t.pod.get("imagePullSecrets").list()
	name := t.pod.get("serviceAccountName").or(t.pod.get("serviceAccount")).str()
	if account := t.use(Ref{ServiceAccount, cmp.Or(name, "default")}); account != nil && len(references) == 0 {
		references = t.translator.root(account).get("imagePullSecrets").list()
	}
	var result registryLogin
	for _, f := range references {
		ref := Ref{Secret, f.get("name").str()}
		if t.use(ref) == nil && ref.Name != "" {
			f.warn("%s does not exist, so images are pulled without it: create it with `cluster kube create secret docker-registry%s %s "+
				"--docker-server=SERVER --docker-username=USER`", ref, t.namespaceFlag(), ref.Name)
			continue
		}
		var config struct{ Auths map[string]registryLogin }
		if json.Unmarshal([]byte(t.data[ref][".dockerconfigjson"]), &config) != nil && json.Unmarshal([]byte(t.data[ref][".dockercfg"]), &config.Auths) != nil && ref.Name != "" {
			f.warn("%s has no valid key .dockerconfigjson, so images are pulled without it", ref)
		}
		for _, server := range slices.Sorted(maps.Keys(config.Auths)) {
			if login := config.Auths[server]; registryhost.Of(server) == registry && !found {
				if pair, err := base64.StdEncoding.DecodeString(login.Auth); err == nil && len(pair) > 0 {
					login.Username, login.Password, _ = strings.Cut(string(pair), ":")
				}
				result, found = login, true
			}
		}
	}
	return result, found
}

// What a container reserves unless it has a request or a limit, as for a Compose service.
const (
	defaultMemoryMB = 64
	defaultCPUMHz   = 50
	minMemoryMB     = 10
	// mhzPerCPU converts a CPU request. Nodes count their capacity in MHz.
	mhzPerCPU = 1000
)

func (t *taskBuilder) resources() {
	requests, limits := t.container.get("resources", "requests"), t.container.get("resources", "limits")
	request := func(name string) field { return t.resource(t.container, "requests", name) }
	limit := func(name string) field { return t.resource(t.container, "limits", name) }
	t.checkLimitRanges()
	addedMB, addedCPUs := t.overhead("memory").megabytes(), t.overhead("cpu").quantity()
	memory, limitMB := max(cmp.Or(request("memory").megabytes(), defaultMemoryMB), minMemoryMB), limit("memory").megabytes()
	switch {
	case limitMB == 0:
		t.config.Put("memory_hard_limit", -1)
	case request("memory").quantity() > limit("memory").quantity():
		requests.get("memory").fail("the request exceeds the limit of %s, which %s sets: lower it", limit("memory").str(), limit("memory").object.Ref)
	case limitMB > memory:
		t.config.Put("memory_hard_limit", limitMB+addedMB)
	default:
		memory = max(limitMB, minMemoryMB)
	}
	if cpus := limit("cpu").quantity(); cpus > 0 {
		t.config.Set("cpu_limit", math.Round((cpus+addedCPUs)*1e6)/1e6)
	}
	mhz := func(cpus float64) int { return int(math.Ceil(cpus*mhzPerCPU - 1e-6)) }
	resources := t.task.Block("resources").Put("cpu", cmp.Or(mhz(request("cpu").quantity()), defaultCPUMHz)+mhz(addedCPUs)).Put("memory", memory+addedMB)
	limits.ignore("ephemeral-storage") // a node enforces the request when its disk is nearly full
	t.diskMB += request("ephemeral-storage").megabytes()
	for _, f := range limits.entries() {
		switch name := f.key(); {
		case name == "cpu" || name == "memory" || name == "ephemeral-storage":
			continue
		case f.quantity() == 0:
		case name == "nvidia.com/gpu":
			resources.Block("device", "nvidia/gpu").Put("count", int(f.quantity()))
		case name == "amd.com/gpu" || strings.HasPrefix(name, "gpu.intel.com/"):
			t.config.Block("devices").Put("host_path", "/dev/dri")
			if name == "amd.com/gpu" {
				t.config.Block("devices").Put("host_path", "/dev/kfd")
			}
			f.warn("the container gets the node's /dev/dri, but is not placed by it: select a node that has the GPU with nodeSelector")
		default:
			f.warn("has no effect, because there are no device plugins: mount a device as a hostPath volume of type CharDevice")
		}
		requests.ignore(f.key())
	}
}
