// This file translates a service's job and group: type, replicas, updates, restarts and placement.

package compose

import (
	"cmp"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/text/hclblock"
)

// jobBuilder translates the services of one job.
type jobBuilder struct {
	*translator
	job    *Job
	owner  types.ServiceConfig // the service that has the network and the deploy settings
	deploy types.DeployConfig  // of owner
	oneOff *OneOff             // nil for the job of a service
	kind   string              // the job type
	count  int

	root, group *hclblock.Block
	// nodeConstraints are those that the services' keys ask for, and that select kinds of nodes.
	nodeConstraints []*hclblock.Block

	groupVolumes map[string]groupVolume // by name
	shipsTo      []*hclblock.Block      // the tasks that mount shipped files
	fixedPort    bool
	onLAN        bool  // it has a macvlan address
	logMB        int64 // the disk space of the logs whose rotation the services configure
	readPaths    []readPath
}

// defaultDiskMB is the default size of a group's ephemeral disk, which must hold its logs.
const defaultDiskMB = 300

// translateJob leaves Job.HCL to the caller, because placement can depend on other jobs.
func (t *translator) translateJob(services []types.ServiceConfig, oneOff *OneOff) *jobBuilder {
	owner := services[0]
	b := &jobBuilder{translator: t, owner: owner, oneOff: oneOff, count: owner.GetScale(), groupVolumes: map[string]groupVolume{},
		job: &Job{ID: JobID(t.Project.Name, owner.Name), Items: map[string]Item{}}}
	if owner.Deploy != nil {
		b.deploy = *owner.Deploy
	}
	b.kind = b.jobType()
	meta := map[string]string{MetaProject: t.Project.Name}
	if oneOff != nil {
		b.job.ID += "-run-" + oneOff.Suffix
		b.kind, b.count, meta[MetaOneOff] = cluster.JobTypeBatch, 1, "true"
	}
	if service := t.hookOwners[owner.Name]; service != "" && oneOff == nil {
		meta[project.MetaHookOf] = JobID(t.Project.Name, service)
	}
	if revision := t.Record.Revisions[b.job.ID]; revision > 0 {
		meta[MetaRevision] = strconv.Itoa(revision)
	}
	b.job.Variable = VariablePath(b.job.ID)

	var tasks []*hclblock.Block
	for _, s := range services {
		t.checkServiceKeys(s)
		b.job.Services = append(b.job.Services, s.Name)
		tasks = append(tasks, b.task(s))
	}
	b.shipFiles()
	b.checkVolumeAccess()
	b.warnOfReadPaths()

	x := t.serviceExtension(owner)
	job := new(hclblock.Block).Block("job", b.job.ID).Set("namespace", t.Namespace).Set("node_pool", x.pool)
	if b.kind != cluster.JobTypeService {
		job.Put("type", b.kind)
	}
	job.Put("meta", meta)
	b.periodic(job, services)
	group := job.Block("group", owner.Name)
	if b.count != 1 && !b.isGlobal() {
		group.Put("count", b.count)
	}
	b.placement(group, services)
	b.network(group, services)
	b.services(group, services)
	b.volumes(group)
	if b.logMB >= defaultDiskMB {
		group.Block("ephemeral_disk").Put("size", defaultDiskMB+b.logMB)
	}
	b.update(group, services)
	if !b.isGlobal() && !b.restartPolicy(owner).always {
		group.Block("reschedule").Put("attempts", 0).Put("unlimited", false)
	}
	group.Blocks = append(group.Blocks, tasks...)
	b.root, b.group = job, group
	return b
}

func (b *jobBuilder) jobType() string {
	switch mode := b.deploy.Mode; {
	case mode == "global":
		return cluster.JobTypeSystem
	case mode == "global-job":
		return cluster.JobTypeSysBatch
	case mode != "" && mode != "replicated" && mode != "replicated-job":
		b.fail(serviceKey(b.owner.Name, "deploy", "mode"), "unknown mode %q: use replicated, global, replicated-job or global-job", mode)
	case mode == "replicated-job", b.isScheduled(), b.oneShots[b.owner.Name] && !b.restartPolicy(b.owner).always:
		return cluster.JobTypeBatch
	}
	return cluster.JobTypeService
}

func (b *jobBuilder) isGlobal() bool {
	return b.kind == cluster.JobTypeSystem || b.kind == cluster.JobTypeSysBatch
}

func (b *jobBuilder) isBatch() bool {
	return b.kind == cluster.JobTypeBatch || b.kind == cluster.JobTypeSysBatch
}

// restartPolicy is the meaning of a service's restart or deploy.restart_policy.
type restartPolicy struct {
	always   bool // also after exit code 0
	attempts int  // negative means unlimited
	delay    time.Duration
	window   time.Duration
}

func (b *jobBuilder) restartPolicy(s types.ServiceConfig) restartPolicy {
	if b.oneOff != nil {
		return restartPolicy{}
	}
	p := restartPolicy{attempts: -1, delay: time.Second}
	key := serviceKey(s.Name, "restart")
	condition, limit, limited := strings.Cut(s.Restart, ":")
	if s.Deploy != nil && s.Deploy.RestartPolicy != nil {
		r := s.Deploy.RestartPolicy
		key, condition, limited = serviceKey(s.Name, "deploy", "restart_policy"), cmp.Or(r.Condition, "any"), r.MaxAttempts != nil
		if limited {
			limit = strconv.FormatUint(*r.MaxAttempts, 10)
		}
		p.delay, p.window = cmp.Or(duration(r.Delay), p.delay), duration(r.Window)
	}
	if n, err := strconv.ParseUint(limit, 10, 16); limited && err != nil {
		b.fail(key, "the number of attempts must be from 0 to %d", math.MaxUint16)
	} else if n > 0 {
		p.attempts = int(n)
	}
	switch condition {
	case "", "no", "none", "false":
		return restartPolicy{}
	case "always", "unless-stopped", "any":
		if b.isScheduled() {
			b.warn(key, "has no effect, because a service with a schedule exits after each run: remove it, or use on-failure:3 to retry a failed run")
			return restartPolicy{}
		}
		p.always = true
	case "on-failure":
	default:
		b.fail(key, "unknown policy %q: use no, always, on-failure or unless-stopped", condition)
	}
	return p
}

// A container that restarts without limit pauses after this many restarts, until the interval ends.
const (
	restartsPerInterval = 15
	restartInterval     = time.Minute
	// forever is the interval in which a limited number of attempts is counted.
	forever = 365 * 24 * time.Hour
)

// Docker Engine's backoff: the delay doubles up to maxRestartDelay, and a run of backoffReset resets it.
const (
	maxRestartDelay = time.Minute
	backoffReset    = 10 * time.Second
)

func (b *jobBuilder) restart(task *hclblock.Block, s types.ServiceConfig) {
	p := b.restartPolicy(s)
	restart := task.Block("restart")
	switch {
	case p.attempts == 0:
		restart.Put("attempts", 0).Put("mode", "fail")
	case p.attempts < 0:
		restart.Put("attempts", restartsPerInterval).Put("interval", max(restartInterval, 2*restartsPerInterval*p.delay)).Put("delay", p.delay).Put("mode", "delay")
	default:
		restart.Put("attempts", p.attempts).Put("interval", max(cmp.Or(p.window, forever), time.Duration(p.attempts)*p.delay, 5*time.Second)).Put("delay", p.delay).Put("mode", "fail")
	}
	// With a backoff, a limited number of attempts might never be used up within its window.
	if (p.attempts < 0 || p.attempts > 1 && p.window == 0) && p.delay < maxRestartDelay && b.hasBackoff() {
		restart.Put("max_delay", maxRestartDelay).Put("reset_after", backoffReset)
	}
	if s.Name != b.owner.Name {
		task.Block("lifecycle").Put("hook", "poststart").Set("sidecar", p.always).Set("wait_for_healthy", b.waitsForOwner(s.Name, map[string]bool{}))
	} else {
		restart.Set("only_on_failure", !p.always && !b.isBatch())
	}
}

// waitsForOwner reports whether a service needs the owner of its network to be healthy, or depends on a
// service in that network that does.
func (b *jobBuilder) waitsForOwner(service string, visited map[string]bool) bool {
	visited[service] = true
	for target, d := range b.all[service].DependsOn {
		switch {
		case target == b.owner.Name:
			if d.Condition == types.ServiceConditionHealthy {
				return true
			}
		case !visited[target] && b.networkOwner(b.all[target]).Name == b.owner.Name && b.waitsForOwner(target, visited):
			return true
		}
	}
	return false
}

const (
	// defaultMonitor is how long a container must run, or be healthy, before an update continues.
	defaultMonitor = 2 * time.Second
	// startAllowance is the time for pulling an image and starting a container, before its health
	// check has to pass.
	startAllowance = 10 * time.Minute
)

func (b *jobBuilder) update(group *hclblock.Block, services []types.ServiceConfig) {
	if b.isBatch() {
		return
	}
	var c types.UpdateConfig
	if b.deploy.UpdateConfig != nil {
		c = *b.deploy.UpdateConfig
	}
	update := group.Block("update")
	if c.Parallelism != nil {
		update.Put("max_parallel", cmp.Or(*c.Parallelism, uint64(max(b.count, 1))))
	}
	stable := max(cmp.Or(time.Duration(max(c.Monitor, 0)), defaultMonitor), time.Duration(c.Delay))
	deadline := startAllowance + stable.Truncate(time.Minute)
	for _, s := range services {
		if s.HealthCheck != nil {
			deadline += duration(s.HealthCheck.StartPeriod).Truncate(time.Minute)
		}
	}
	update.Put("min_healthy_time", stable).Put("healthy_deadline", deadline).Put("progress_deadline", deadline+time.Minute)
	update.Set("auto_revert", c.FailureAction == "rollback")
	if !slices.Contains([]string{"", "pause", "rollback"}, c.FailureAction) {
		b.warn(serviceKey(b.owner.Name, "deploy", "update_config", "failure_action"), "%s has no effect, and a failed update pauses: use pause or rollback", c.FailureAction)
	}
	exclusive := b.count == 1 && (b.fixedPort || b.onLAN || b.writesData())
	update.Set("stop_first", exclusive || c.Order == "stop-first")
	if exclusive && c.Order == "start-first" {
		b.warn(serviceKey(b.owner.Name, "deploy", "update_config", "order"), "start-first has no effect with one replica and a fixed port, a LAN address or a volume: for updates without downtime, use %s: { host: … } instead of ports", extensionKey)
	}
}

// NodeMetaKey returns the node meta key that marks the node with a project's host paths, for jobs
// that were converted without a cluster.
func NodeMetaKey(project string) string { return "compose_" + strings.ReplaceAll(project, "-", "_") }

func (b *jobBuilder) placement(group *hclblock.Block, services []types.ServiceConfig) {
	constrainOwn := func(attribute, operator, value string) *hclblock.Block {
		c := group.Block("constraint").Put("attribute", hclblock.Reference(attribute))
		if operator != "=" {
			c.Put("operator", operator)
		}
		return c.Set("value", value)
	}
	constrain := func(attribute, operator, value string) {
		b.nodeConstraints = append(b.nodeConstraints, constrainOwn(attribute, operator, value))
	}
	var nodes []string
	for _, s := range services {
		if node := b.serviceExtension(s).node; node != "" && !slices.Contains(nodes, node) {
			nodes = append(nodes, node)
			constrain("node.unique.name", "=", node)
		}
		if parts := strings.Split(s.Platform, "/"); len(parts) > 1 {
			constrain("attr.cpu.arch", "=", goArch(parts[1]))
		}
		if s.Name != b.owner.Name && (s.GetScale() != 1 && s.GetScale() != b.count || s.Deploy != nil && len(s.Deploy.Placement.Constraints) > 0) {
			b.fail(serviceKey(s.Name, "deploy"), "the service runs with %q, whose network it shares: set replicas and placement there", b.owner.Name)
		}
	}
	switch {
	case len(b.job.HostPaths) == 0:
	case !b.Offline && !b.Record.Node.IsZero():
		constrainOwn("node.unique.id", "=", b.Record.Node.String())
	case b.Offline && len(nodes) == 0:
		constrain("meta."+NodeMetaKey(b.Project.Name), "is_set", "")
	}
	if b.oneOff != nil && b.oneOff.Attach {
		constrainOwn("attr.driver.docker.attach", "is_set", "")
	}
	if b.job.DockerSocket != "" {
		constrain("attr.driver.docker.version", "is_set", "")
	}
	key := serviceKey(b.owner.Name, "deploy", "placement")
	for _, text := range b.deploy.Placement.Constraints {
		at := append(slices.Clone(key), "constraints", text)
		parts := swarmConstraint.FindStringSubmatch(text)
		switch {
		case parts == nil:
			b.fail(at, "expected a constraint such as node.labels.disk == ssd")
		case parts[1] == "node.role":
			b.warn(at, "node.role has no effect, because all clients run services: use node.labels.KEY, and set it with `cluster node meta apply`")
		case nodeAttribute(parts[1]) == "":
			b.fail(at, "unknown attribute %q: use node.hostname, node.id, node.labels.KEY, node.platform.os or node.platform.arch", parts[1])
		case parts[1] == "node.platform.arch":
			constrain(nodeAttribute(parts[1]), strings.Replace(parts[2], "==", "=", 1), goArch(parts[3]))
		default:
			constrain(nodeAttribute(parts[1]), strings.Replace(parts[2], "==", "=", 1), parts[3])
		}
	}
	if limit := b.deploy.Placement.MaxReplicas; limit > 0 && !b.isGlobal() {
		constrainOwn("node.unique.id", "distinct_property", strconv.FormatUint(limit, 10))
	}
	for _, p := range b.deploy.Placement.Preferences {
		if attribute := nodeAttribute(p.Spread); attribute == "" {
			b.fail(append(slices.Clone(key), "preferences"), "unknown attribute %q: use node.labels.KEY", p.Spread)
		} else if !b.isGlobal() {
			group.Block("spread").Put("attribute", hclblock.Reference(attribute))
		}
	}
}

var swarmConstraint = regexp.MustCompile(`^\s*([\w.-]+)\s*(==|!=)\s*(\S.*?)\s*$`)

// nodeAttribute translates the name of a Swarm node attribute. It returns "" for an unknown one.
func nodeAttribute(name string) string {
	if label, found := strings.CutPrefix(name, "node.labels."); found && itemKey.MatchString(label) {
		return "meta." + label
	}
	return map[string]string{"node.hostname": "node.unique.name", "node.id": "node.unique.id",
		"node.platform.os": "attr.kernel.name", "node.platform.arch": "attr.cpu.arch"}[name]
}

func goArch(name string) string {
	return cmp.Or(map[string]string{"x86_64": "amd64", "aarch64": "arm64"}[name], name)
}

func duration(d *types.Duration) time.Duration {
	if d == nil {
		return 0
	}
	return time.Duration(*d)
}
