// This file translates what a workload says about its pods: their number, updates and restarts.

package kube

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/text/hclblock"
	"github.com/cluster/cluster/internal/text/lazy"
)

// workload is what other objects need to know about a workload.
type workload struct {
	object *Object
	spec   field // for a CronJob, that of its jobs
	pod    field // the spec of its pods
	meta   field // their metadata
	labels map[string]string
}

// generatedLabels differ each time that Kubernetes creates a workload.
var generatedLabels = []string{"controller-uid", "batch.kubernetes.io/controller-uid", "pod-template-hash", "controller-revision-hash"}

func (t *translator) readWorkload(root field) {
	o := root.object
	t.jobID = o.JobID
	template := root.get(o.Kind.templatePath()...)
	w := &workload{object: o, spec: root.get("spec"), pod: template.get("spec"), meta: template.get("metadata")}
	if o.Kind == CronJob {
		w.spec = w.spec.get("jobTemplate", "spec")
	}
	w.labels = w.meta.get("labels").labels()
	maps.DeleteFunc(w.labels, func(key, _ string) bool { return slices.Contains(generatedLabels, key) })
	if o.Kind == Job || o.Kind == CronJob {
		w.labels["job-name"], w.labels["batch.kubernetes.io/job-name"] = shorten(o.Name, 63), shorten(o.Name, 63)
	}
	t.workloads, t.jobID = append(t.workloads, w), ""
}

func (w *workload) usesHostNetwork() bool { return w.pod.get("hostNetwork").bool() }

// namedPort returns the number of a container's port, or 0.
func (w *workload) namedPort(name, protocol string) int {
	for _, c := range slices.Concat(w.pod.node.All("containers"), w.pod.node.All("initContainers")) {
		for _, p := range c.All("ports") {
			if p.Str("name") == name && strings.EqualFold(cmp.Or(p.Str("protocol"), "tcp"), protocol) {
				number, _ := strconv.ParseUint(p.Str("containerPort"), 10, 16) // its container reports an invalid one
				return int(number)
			}
		}
	}
	return 0
}

// jobBuilder translates one workload.
type jobBuilder struct {
	*translator
	*workload
	job         *project.Job
	root, group *hclblock.Block
	jobMeta     map[string]string

	count    int // of allocations
	declared int // the count that the manifests give, whatever an autoscaler has done since
	restart  string
	// podRules means that the job gets the settings of podLevel. It does from the first change that replaces
	// its pods, so that an upgrade alone does not.
	podRules bool

	name        text // of a pod
	fsGroup     int  // -1 if there is none
	volumes     map[string]*podVolume
	actions     []podAction
	liveKeys    map[string]bool // the ConfigMap values in the job's variable
	liveBytes   int             // their size
	followsData bool            // a change of a mounted ConfigMap or Secret replaces the pods
	missing     map[Ref]bool    // the ConfigMaps and Secrets that were reported
	diskMB      int
	constrained bool // the manifest restricts the nodes
}

func (t *translator) translateWorkload(w *workload) {
	o := w.object
	b := &jobBuilder{translator: t, workload: w, name: podName(o.Ref), volumes: map[string]*podVolume{}, liveKeys: map[string]bool{}, missing: map[Ref]bool{},
		job:     &project.Job{ID: o.JobID, Services: []string{o.JobID}, Variable: project.VariablePath(o.JobID), Items: map[string]project.Item{}, Pods: project.PodsReady},
		jobMeta: map[string]string{project.MetaProject: EngineName(o.Project), cluster.MetaKubeObject: o.Ref.String()}}
	b.root = new(hclblock.Block).Block("job", o.JobID)
	if t.Namespace != cluster.DefaultNamespace {
		b.root.Put("namespace", t.Namespace)
	}
	if revision := t.record.Revisions[o.JobID]; revision > 0 {
		b.jobMeta[project.MetaRevision] = strconv.Itoa(revision)
	}
	b.group = new(hclblock.Block).Block("group", o.JobID)
	b.job.UsesLevel3, b.podRules = true, t.Offline || slices.Contains(t.record.Level3, o.JobID)
	b.group.Set("pod", b.podRules)
	b.use(o.Ref)
	b.annotations()
	b.reloader()
	b.controller()
	b.translatePod()
	b.root.Put("meta", b.jobMeta)
	b.root.Blocks = append(b.root.Blocks, b.group)
	bundle := t.result.bundle
	bundle.Jobs, bundle.Declared, t.result.blocks = append(bundle.Jobs, b.job), append(bundle.Declared, o.JobID), append(t.result.blocks, b.root)
}

// use notes that the job depends on an object, and returns it if it exists.
func (b *jobBuilder) use(ref Ref) *Object {
	if users := b.result.Users[ref]; len(users) == 0 || users[len(users)-1] != b.job.ID {
		b.result.Users[ref] = append(users, b.job.ID)
	}
	return b.objects[ref]
}

// annotations makes a change of the pods' annotations replace them, as in Kubernetes. The job has only a hash
// of them. A checksum stands for mounted files, whose real content is compared instead.
func (b *jobBuilder) annotations() {
	if b.object.Kind != Pod {
		b.meta.ignore("name", "namespace", "creationTimestamp")
	}
	var all strings.Builder
	for _, a := range b.meta.get("annotations").entries() {
		if a.key() == multusAnnotation {
			a.noEffect("the pod gets no further interface: for an address on a LAN, use a job file with a macvlan block")
		}
		if isChecksum(a.key()) {
			b.followsData = true
		} else {
			fmt.Fprintf(&all, "%q=%q\n", a.key(), a.str())
		}
	}
	if all.Len() > 0 && !b.updatesMetadata() {
		b.jobMeta["kube_annotations"] = shortHash(all.String())
	}
}

// updatesMetadata reports whether the pod keeps running when its labels or annotations change.
func (b *jobBuilder) updatesMetadata() bool {
	return b.podRules && b.object.Kind == Pod && !b.object.RunsOnce()
}

const multusAnnotation = "k8s.v1.cni.cncf.io/networks"

// reloaderAnnotation matches those with which Reloader replaces a workload's pods when their data changes.
var reloaderAnnotation = lazy.Regexp(`^((configmap|secret)\.)?reloader\.stakater\.com/(auto|reload|search)$`)

// reloader makes any change of a mounted ConfigMap or Secret replace the pods. A job from version 0.4.0
// starts to follow its files with their next change.
func (b *jobBuilder) reloader() {
	own := b.translator.root(b.object).get("metadata", "annotations")
	asks := func(a field) bool { return reloaderAnnotation().MatchString(a.key()) && a.isSet() }
	if !slices.ContainsFunc(slices.Concat(own.entries(), b.meta.get("annotations").entries()), asks) {
		return
	}
	isChanging := func(o *Object) bool {
		return (o.Kind == ConfigMap || o.Kind == Secret) && slices.Contains(o.Affects, b.job.ID)
	}
	b.followsData = b.followsData || b.podRules || !b.Cluster.hasOlderNodes() && slices.ContainsFunc(b.Objects, isChanging)
}

// controller translates the settings that depend on the workload's kind.
func (b *jobBuilder) controller() {
	kind, policy := b.object.Kind, b.pod.get("restartPolicy")
	b.restart, b.count, b.declared = policy.oneOf("Always", "OnFailure", "Never"), 1, 1
	switch {
	case kind == Job || kind == CronJob:
		if b.restart == "Always" {
			policy.fail("a job needs OnFailure or Never")
		}
		b.batch()
	case b.object.RunsOnce():
		if b.root.Put("type", cluster.JobTypeBatch); b.restart == "Always" {
			b.restart = "OnFailure"
		}
		b.reschedule(0)
		b.group.Set("deadline", b.pod.get("activeDeadlineSeconds").seconds(0))
	case kind == Pod:
		if f := b.pod.get("activeDeadlineSeconds"); !b.admits() {
			f.noEffect("the pod has the rules of version 0.4.0: upgrade all agents, and then delete the pod and apply it again")
		} else if deadline := f.seconds(0); b.podRules {
			b.group.Set("deadline", deadline)
		}
		b.update(1, true, 0, defaultProgressDeadline)
	default:
		if b.restart != "Always" {
			policy.fail("a %s needs Always: use a Job for pods that finish", kind)
		}
		b.replicated()
	}
	if b.object.IsHook() {
		b.job.Pods = project.PodsCompleted
	}
}

const (
	defaultProgressDeadline = 10 * time.Minute
	// minHealthyTime catches a container without probes that exits at once.
	minHealthyTime = 2 * time.Second
	maxReplicas    = 10_000
	// forever is the interval in which a limited number of attempts is counted.
	forever = 365 * 24 * time.Hour
)

func (b *jobBuilder) replicated() {
	b.checkSelector()
	b.spec.ignore("revisionHistoryLimit", "templateGeneration")
	minReady := b.spec.get("minReadySeconds").seconds(0)
	if b.object.Kind == DaemonSet {
		b.root.Put("type", cluster.JobTypeSystem)
		rolling := b.rollingUpdate(b.spec.get("updateStrategy"))
		rolling.get("maxSurge").noEffect("a node's pod stops before its replacement starts", "0")
		b.update(rolling.get("maxUnavailable").share("1", 1, math.Ceil), true, minReady, defaultProgressDeadline)
		return
	}
	b.replicas()
	switch b.object.Kind {
	case StatefulSet:
		b.statefulSet(minReady)
	case Deployment:
		b.deployment(minReady)
	default:
		b.update(1, false, minReady, defaultProgressDeadline)
	}
	b.migrate()
}

func (b *jobBuilder) checkSelector() {
	f := b.spec.get("selector")
	if b.object.Kind == ReplicationController && !selectorOf(f.labels()).Matches(b.meta.node.Strings("labels")) ||
		b.object.Kind != ReplicationController && !f.selector().Matches(b.meta.node.Strings("labels")) {
		f.fail("it does not match the labels in template.metadata: make them equal")
	}
}

// replicas keeps the deployed count if the manifest has none or is not being applied, or an autoscaler
// manages it.
func (b *jobBuilder) replicas() {
	f := b.spec.get("replicas")
	b.declared = f.intIn(1, 0, maxReplicas)
	b.count = b.declared
	scaler := b.autoscalers[b.object.Ref]
	if deployed, exists := b.Cluster.Counts[b.job.ID]; exists && (!f.exists() || !b.object.Applied || scaler != nil && b.declared > 0 && deployed > 0) {
		b.count = deployed
	}
	if scaler != nil && b.use(scaler.ref) != nil && b.count > 0 { // as in Kubernetes, 0 turns autoscaling off
		b.count, b.declared = min(max(b.count, scaler.least), scaler.most), scaler.least
		b.scaling(scaler)
	}
	b.group.Put("count", b.count)
}

func (b *jobBuilder) deployment(minReady time.Duration) {
	b.spec.get("paused").noEffect("changes are deployed when they are applied")
	deadline := b.spec.get("progressDeadlineSeconds").seconds(int(defaultProgressDeadline / time.Second))
	strategy := b.spec.get("strategy")
	if strategy.get("type").oneOf("RollingUpdate", "Recreate") == "Recreate" {
		if b.podRules {
			b.update(1, true, minReady, deadline).Put("strategy", cluster.StrategyRecreate)
		} else {
			b.update(b.declared, true, minReady, deadline)
		}
		return
	}
	surge := strategy.get("rollingUpdate", "maxSurge").share("25%", b.declared, math.Ceil)
	unavailable := strategy.get("rollingUpdate", "maxUnavailable").share("25%", b.declared, math.Floor)
	b.update(cmp.Or(surge, unavailable), surge == 0 && b.declared > 0, minReady, deadline)
}

func (b *jobBuilder) rollingUpdate(strategy field) field {
	if f := strategy.get("type"); f.oneOf("RollingUpdate", "OnDelete") == "OnDelete" {
		f.warn("OnDelete has no effect: applying a change of the pods starts a rolling update")
	}
	return strategy.get("rollingUpdate")
}

func (b *jobBuilder) statefulSet(minReady time.Duration) {
	b.group.Set("ordered", b.spec.get("podManagementPolicy").oneOf("OrderedReady", "Parallel") == "OrderedReady")
	rolling := b.rollingUpdate(b.spec.get("updateStrategy"))
	if f := rolling.get("partition"); f.int(0) > 0 {
		f.fail("partitioned updates are not supported, so all pods would be updated: remove it")
	}
	if f := b.spec.get("ordinals", "start"); f.int(0) > 0 {
		f.fail("ordinals always start at 0: remove it")
	}
	rolling.get("maxUnavailable").noEffect("pods are updated one at a time", "1")
	for _, key := range []string{"whenDeleted", "whenScaled"} {
		b.spec.get("persistentVolumeClaimRetentionPolicy", key).noEffect("only `cluster kube delete --volumes` deletes volumes", "Retain")
	}
	if update := b.update(1, true, minReady, defaultProgressDeadline); b.podRules {
		update.Put("strategy", cluster.StrategyStateful)
	}
}

// update adds the update block. It extends the deadline by the longest time that the probes allow for a start.
func (b *jobBuilder) update(parallel int, stopFirst bool, minReady, deadline time.Duration) *hclblock.Block {
	minReady = max(minReady, minHealthyTime)
	deadline = max(deadline, minReady+b.startupAllowance()+10*time.Second)
	return b.group.Block("update").Put("max_parallel", max(parallel, 1)).Set("stop_first", stopFirst).
		Put("min_healthy_time", minReady).Put("healthy_deadline", deadline).Put("progress_deadline", deadline+time.Minute)
}

func (b *jobBuilder) batch() {
	b.root.Put("type", cluster.JobTypeBatch)
	b.job.Pods = project.PodsCompleted
	b.spec.ignore("selector", "manualSelector", "ttlSecondsAfterFinished", "podReplacementPolicy")
	if b.object.Kind == Job && !b.object.IsHook() {
		b.spec.get("ttlSecondsAfterFinished").noEffect("a finished Job stays until `kube delete` or `kube apply --prune` removes it")
	}
	b.spec.get("successPolicy").noEffect("all pods must succeed")
	b.failurePolicy()
	parallelism := b.spec.get("parallelism").intIn(1, 0, maxReplicas)
	b.count = b.spec.get("completions").intIn(parallelism, 0, maxReplicas)
	if b.spec.get("suspend").bool() || parallelism == 0 {
		b.count = 0
	}
	b.declared = b.count
	if b.group.Put("count", b.count); parallelism < b.count {
		b.group.Put("parallelism", parallelism)
	}
	b.group.Set("deadline", b.spec.get("activeDeadlineSeconds").or(b.pod.get("activeDeadlineSeconds")).seconds(0))
	if b.restart == "Never" {
		b.reschedule(b.backoffLimit())
	} else {
		b.reschedule(0)
	}
	if b.object.Kind == CronJob {
		b.periodic(b.translator.root(b.object).get("spec"))
	}
}

func (b *jobBuilder) backoffLimit() int {
	if f := b.spec.get("backoffLimitPerIndex"); f.exists() && b.podRules {
		return min(f.int(0), 10_000)
	}
	return min(b.spec.get("backoffLimit").int(6), 10_000)
}

// The delay before a Job's next pod doubles between these values.
const backoffDelay, maxBackoffDelay = 10 * time.Second, 10 * time.Minute

func (b *jobBuilder) reschedule(attempts int) {
	r := b.group.Block("reschedule").Put("attempts", attempts).Put("unlimited", false)
	if attempts == 0 {
		return
	}
	if r.Put("interval", forever).Put("delay", backoffDelay); b.podRules {
		r.Put("delay_function", "exponential").Put("max_delay", maxBackoffDelay)
	} else {
		r.Put("delay_function", "constant")
	}
}

// restartPolicy gives a container its restart block. always is set for one that runs as long as its pod.
func (b *jobBuilder) restartPolicy(task *hclblock.Block, always bool) {
	r := task.Block("restart")
	switch {
	case always || b.restart == "Always" || b.restart == "OnFailure" && b.object.Kind == Pod && !b.object.IsHook():
		b.restartDelay(r.Put("attempts", 10).Put("interval", 2*time.Minute), 3*time.Second).Put("mode", "delay")
	case b.restart == "Never":
		r.Put("attempts", 0).Put("mode", "fail")
	default:
		b.restartDelay(r.Put("attempts", b.backoffLimit()).Put("interval", forever), backoffDelay).Put("mode", "fail")
	}
}

// The kubelet restarts a container at once, then after 10 s, and doubles that up to five minutes. A run
// of ten minutes resets the delay. From the second restart on, these values give the same delays.
const (
	firstRestartDelay = 5 * time.Second
	maxRestartDelay   = 5 * time.Minute
	backoffReset      = 10 * time.Minute
)

// restartDelay adds the delays to a restart block, and returns it. constant is for a job without backoff.
func (b *jobBuilder) restartDelay(r *hclblock.Block, constant time.Duration) *hclblock.Block {
	if !b.podRules {
		return r.Put("delay", constant)
	}
	return r.Put("delay", firstRestartDelay).Put("max_delay", maxRestartDelay).Put("reset_after", backoffReset)
}

func (b *jobBuilder) periodic(spec field) {
	spec.ignore("successfulJobsHistoryLimit", "failedJobsHistoryLimit")
	spec.get("jobTemplate").ignore("metadata")
	spec.get("startingDeadlineSeconds").noEffect("after an outage, a missed launch is made up for however late it is")
	schedule := spec.get("schedule")
	cron, ok := project.CronExpression(schedule.required())
	if cron != "" && !ok {
		schedule.fail("expected five fields, as in 0 3 * * *, or a shortcut such as @daily; the time zone belongs in timeZone")
	}
	concurrency := spec.get("concurrencyPolicy").oneOf("Allow", "Forbid", "Replace")
	replaces := concurrency == "Replace" && b.podRules
	b.root.Block("periodic").Put("crons", []string{cron}).Set("prohibit_overlap", concurrency != "Allow" && !replaces).Set("stop_previous", replaces).
		Set("time_zone", spec.get("timeZone").str()).Put("enabled", !spec.get("suspend").bool())
}
