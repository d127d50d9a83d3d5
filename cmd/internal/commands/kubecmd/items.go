// This file describes pods and objects for `cluster kube get`.

package kubecmd

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/internal/project/kube/kubedeploy"
	"github.com/cluster/cluster/server/api"
)

// items returns what the filter selects in a namespace. Only pods need no permission for variables.
func (s *session) items(namespace string, f filter) (all []item, _ error) {
	workloads, err := kubedeploy.ReadWorkloads(s.Ctx(), s.deployer.Client, namespace)
	if err != nil {
		return nil, err
	}
	for _, p := range f.pods(workloads) {
		all = append(all, s.podItem(p))
	}
	if !slices.ContainsFunc(kube.Kinds(), func(k kube.Kind) bool { return k != kube.Pod && f.wants(k) }) {
		return all, nil
	}
	stored, err := kubedeploy.NewStore(s.deployer.Client, namespace).List(s.Ctx())
	if err != nil {
		return nil, err
	}
	endpoints := (&kube.Source{Namespace: namespace, Objects: stored}).Run(project.Record{}).Endpoints
	for _, o := range stored {
		if o.Kind == kube.Pod || o.Kind == kube.Claim || !f.matches(o.Ref, o.Project, o.Labels()) {
			continue
		}
		i := item{Ref: o.Ref, namespace: namespace, root: o.Root, columns: objectColumns(o, endpoints[o.Ref])}
		if o.Kind.IsWorkload() {
			describeWorkload(&i, o, workloads)
		}
		i.columns = append(i.columns, [2]string{"Project", termfmt.OrNone(o.Project)})
		all = append(all, i)
	}
	own := kube.Ref{Kind: kube.Namespace, Name: namespace}
	if f.matches(own, "", nil) && !slices.ContainsFunc(stored, func(o *kube.Object) bool { return o.Ref == own }) {
		all = append(all, item{Ref: own, namespace: namespace, columns: [][2]string{{"Project", termfmt.OrNone("")}},
			root: nodeOf(map[string]any{"apiVersion": "v1", "kind": own.Kind, "metadata": map[string]string{"name": namespace}})})
	}
	if !f.wants(kube.Claim) {
		return all, nil
	}
	claims, err := s.claimItems(namespace, stored, f)
	return append(all, claims...), err
}

func (s *session) podItem(p kubedeploy.Pod) item {
	phase := cmp.Or(map[deploy.PodStatus]string{deploy.PodPending: "Pending", deploy.PodInitializing: "Pending", deploy.PodImageMissing: "Pending",
		deploy.PodCompleted: "Succeeded", deploy.PodFailed: "Failed", deploy.PodStopped: "Failed", deploy.PodUnknown: "Unknown"}[p.Status], "Running")
	spec, overhead := map[string]any{"nodeName": p.Alloc.NodeName}, map[string]string{}
	for key, value := range p.Group.Meta {
		if name, found := strings.CutPrefix(key, project.MetaKubeOverhead); found {
			spec["overhead"], overhead[name] = overhead, value
		}
	}
	return item{Ref: kube.Ref{Kind: kube.Pod, Name: p.Name}, namespace: p.Alloc.Namespace,
		columns: [][2]string{{"Ready", fmt.Sprintf("%d/%d", p.Ready, p.Containers)}, {"Status", string(p.Status)}, {"Restarts", strconv.Itoa(p.Restarts)},
			{"Age", termfmt.Duration(s.App.Now().Sub(time.Unix(0, p.Alloc.CreateTime)).Round(time.Second))}, {"Node", p.Alloc.NodeName}, {"Allocation", p.Alloc.ID.Short()}},
		root: nodeOf(map[string]any{"apiVersion": "v1", "kind": "Pod",
			"metadata": map[string]any{"name": p.Name, "uid": p.Alloc.ID, "labels": p.Group.Labels,
				"ownerReferences": []map[string]any{{"kind": p.Owner.Kind, "name": p.Owner.Name, "controller": true}}},
			"spec": spec,
			"status": map[string]any{"phase": phase, "containerStatuses": containerStatuses(p), "conditions": []map[string]string{
				{"type": "Ready", "status": termfmt.Capitalize(strconv.FormatBool(p.IsReady()))}}}})}
}

// containerStatuses leaves out init containers, as Kubernetes does.
func containerStatuses(p kubedeploy.Pod) (all []map[string]any) {
	for i := range p.Group.Tasks {
		task := &p.Group.Tasks[i]
		if task.Lifecycle != nil {
			continue
		}
		current, state, details := p.Alloc.TaskStates[task.Name], "waiting", map[string]any{}
		switch current.State {
		case cluster.TaskRunning:
			state = "running"
		case cluster.TaskDead:
			for _, e := range current.Events {
				if e.Type == cluster.EventTerminated.String() && e.Facts != nil {
					state, details = "terminated", map[string]any{"exitCode": e.Facts.ExitCode, "message": e.Facts.Message}
				}
			}
		}
		all = append(all, map[string]any{"name": task.Name, "restartCount": current.Restarts, "state": map[string]any{state: details}})
	}
	return all
}

// describeWorkload also covers one whose job does not exist, such as a Job that was garbage collected.
func describeWorkload(i *item, o *kube.Object, workloads []*kubedeploy.Workload) {
	var desired, ready, completed, active int
	job := "<none>"
	if at := slices.IndexFunc(workloads, func(w *kubedeploy.Workload) bool { return w.Ref == o.Ref }); at >= 0 {
		w := workloads[at]
		job, desired, ready = w.Job.ID, w.Desired(), w.Count(kubedeploy.Pod.IsReady)
		completed = w.Count(func(p kubedeploy.Pod) bool { return p.Status == deploy.PodCompleted })
		active = w.Count(func(p kubedeploy.Pod) bool { return !p.Alloc.ClientStatus.Terminal() })
	}
	status := map[string]any{"replicas": active, "readyReplicas": ready}
	switch o.Kind {
	case kube.CronJob:
		i.columns, status = [][2]string{{"Schedule", o.Root.Str("spec", "schedule")}, {"Active", strconv.Itoa(active)}}, map[string]any{}
	case kube.Job:
		i.columns, status = [][2]string{{"Completions", fmt.Sprintf("%d/%d", completed, desired)}}, map[string]any{"active": active, "succeeded": completed}
	default:
		i.columns = [][2]string{{"Ready", fmt.Sprintf("%d/%d", ready, desired)}}
	}
	i.columns = append(i.columns, [2]string{"Job", job})
	i.root.Put("status", nodeOf(status))
}

func objectColumns(o *kube.Object, endpoints []string) [][2]string {
	spec, listed := o.Root.Get("spec"), termfmt.OrNone(strings.Join(endpoints, ","))
	switch o.Kind {
	case kube.Service:
		kind := cmp.Or(spec.Str("type"), "ClusterIP")
		if spec.Str("clusterIP") == "None" {
			kind = "Headless"
		}
		return [][2]string{{"Type", kind}, {"Ports", listed}}
	case kube.Ingress, kube.HTTPRoute, kube.IngressRoute:
		return [][2]string{{"Hosts", listed}}
	case kube.ConfigMap, kube.Secret:
		return [][2]string{{"Data", strconv.Itoa(len(o.Root.All("data")) + len(o.Root.All("binaryData")))}}
	case kube.Autoscaler:
		return [][2]string{{"Reference", strings.ToLower(spec.Str("scaleTargetRef", "kind")) + "/" + spec.Str("scaleTargetRef", "name")},
			{"Min", cmp.Or(spec.Str("minReplicas"), "1")}, {"Max", spec.Str("maxReplicas")}}
	}
	return nil
}

// claimItems lists the stored claims, and all other volumes, because any can serve as a claim.
func (s *session) claimItems(namespace string, stored []*kube.Object, f filter) (all []item, _ error) {
	volumes, _, err := s.deployer.Client.Volumes(s.Ctx(), api.Query{Namespace: namespace})
	if err != nil {
		return nil, err
	}
	add := func(ref kube.Ref, owner *kube.Object, v api.VolumeStub) {
		i := item{Ref: ref, namespace: namespace, root: nodeOf(map[string]any{"apiVersion": "v1", "kind": kube.Claim, "metadata": map[string]any{"name": ref.Name}})}
		var name string
		var labels map[string]string
		if owner != nil {
			name, labels = owner.Project, owner.Labels()
			i.root.Get("metadata").Put("labels", nodeOf(map[string]any{"labels": labels}).Get("labels"))
		}
		if owner != nil && owner.Kind == kube.Claim {
			i.root = owner.Root
		}
		status, class := "Pending", ""
		if v.Name != "" {
			status, class = "Bound", v.StorageClass()
		}
		if v.NodeLost {
			status = "Lost"
		}
		i.root.Put("status", nodeOf(map[string]any{"phase": status}))
		i.columns = [][2]string{{"Status", status}, {"Volume", termfmt.OrNone(v.Name)}, {"Class", termfmt.OrNone(class)}, {"Project", termfmt.OrNone(name)}}
		if f.matches(ref, name, labels) {
			all = append(all, i)
		}
	}
	for _, v := range volumes {
		var owner *kube.Object
		if at := slices.IndexFunc(stored, func(o *kube.Object) bool { return o.HasVolume(v.Name) }); at >= 0 {
			owner = stored[at]
		}
		add(kube.ClaimOf(v.Name), owner, v)
	}
	for _, o := range stored {
		if o.Kind == kube.Claim && !slices.ContainsFunc(volumes, func(v api.VolumeStub) bool { return o.HasVolume(v.Name) }) {
			add(o.Ref, o, api.VolumeStub{})
		}
	}
	lists.Sort(all, func(a, b item) int { return a.Compare(b.Ref) })
	return all, nil
}
