package clitest

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// Cluster is an in-memory cluster that serves the API. Jobs are registered, scheduled, run and
// stopped one step at a time. A step runs when a blocking query waits and the client has read the
// current state, so a monitor observes every step.
type Cluster struct {
	t        testing.TB
	Server   *httptest.Server
	Handlers map[api.Route]func(arg string, q url.Values, body []byte) (any, error)

	Mu              sync.Mutex
	Changed         *sync.Cond
	Index           uint64
	Seen            uint64 // the index at which the client last finished a full poll
	Polling         bool
	closed          bool
	idCount         uint32 // IDs generated so far
	lopsided        bool   // the loss or drain of a node would stop services
	logsCollected   bool   // the logs of terminal allocations are garbage collected
	Steps           []func()
	Nodes           []*cluster.Node
	Volumes         []*cluster.Volume
	Classes         []api.StorageClass
	Credentials     *api.ShareCredentials             // of the last request with a share
	Jobs            map[cluster.JobKey][]*cluster.Job // versions, oldest first
	Submissions     map[string]*api.JobSubmission
	evals           []*cluster.Evaluation // oldest first
	deployments     []*cluster.Deployment
	Allocs          []*cluster.Allocation
	Output          map[string]string // by "task.stream"
	ValidationError string            // returned for every job
	https           string            // the server's HTTPS address
	cutAfter        int               // the next log stream breaks after this many bytes
}

// Now is the fixed time of the fake cluster.
var Now = time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)

func newCluster(t testing.TB) *Cluster {
	w := &Cluster{t: t, Index: 10, Jobs: map[cluster.JobKey][]*cluster.Job{}, Submissions: map[string]*api.JobSubmission{},
		Output: map[string]string{}}
	w.Changed = sync.NewCond(&w.Mu)
	w.Handlers = w.routes()
	maps.Copy(w.Handlers, w.accessRoutes())
	maps.Copy(w.Handlers, w.signInRoutes())
	maps.Copy(w.Handlers, w.deploymentRoutes())
	maps.Copy(w.Handlers, w.variableRoutes())
	w.Nodes = []*cluster.Node{w.NewNode("n1", ""), w.NewNode("n2", "big")}
	cluster.HostVolume{Name: "data", Path: "/srv/data"}.SetAttribute(w.Nodes[1].Attributes)
	maps.Copy(w.Handlers, w.volumeRoutes())
	maps.Copy(w.Handlers, w.shareRoutes())
	maps.Copy(w.Handlers, w.networkRoutes())
	maps.Copy(w.Handlers, w.serviceRuleRoutes())
	maps.Copy(w.Handlers, w.certificateRoutes())
	maps.Copy(w.Handlers, w.problemRoutes())
	maps.Copy(w.Handlers, w.imageRoutes())
	w.Server = httptest.NewServer(w)
	t.Cleanup(func() {
		w.Mu.Lock()
		w.closed = true
		w.Changed.Broadcast()
		w.Mu.Unlock()
		w.Server.CloseClientConnections()
		w.Server.Close()
	})
	return w
}

func (f *Cluster) id(kind byte) cluster.ID {
	f.idCount++
	return cluster.ID{kind, byte(f.idCount >> 8), byte(f.idCount), 0xcd, 4: kind, 6: 0x40, 8: 0x80, 15: byte(f.idCount)}
}

// NewNode returns a ready node, without adding it to the cluster.
func (f *Cluster) NewNode(name, class string) *cluster.Node {
	n := &cluster.Node{ID: f.id(0x40), Name: name, Datacenter: "dc1", NodePool: "default", NodeClass: class, HTTPAddr: "127.0.0.1:4646",
		Status: cluster.NodeStatusReady, SchedulingEligibility: cluster.NodeEligible,
		Attributes: map[string]string{"kernel.name": "linux", "driver.raw_exec.host_volumes": "1", cluster.AttributeDynamicVolumes: "1"},
		Drivers: map[string]cluster.DriverState{"raw_exec": {Detected: true, Healthy: true},
			"docker": {Detected: true, HealthDescription: "engine does not answer"}},
		Events: []cluster.NodeEvent{{Message: "Node registered", Subsystem: "Cluster", Timestamp: Now.Add(-time.Hour).Format(time.RFC3339)}}}
	n.NodeResources.Cpu.CpuShares, n.NodeResources.Memory.MemoryMB, n.NodeResources.Disk.DiskMB = 8000, 16000, 100000
	n.NodeResources.NodeNetworks = []cluster.NodeNetwork{{Mode: "host", Addresses: []cluster.NodeAddress{{Family: "ipv4", Alias: "default", Address: "192.0.2.7"}}}}
	return n
}

// ServeHTTP emulates a server: routing, blocking queries, headers and plain-text errors.
func (f *Cluster) ServeHTTP(reply http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	route, arg := f.match(r)
	q := r.URL.Query()
	if route == api.FSLogs {
		f.logs(reply, arg, q)
		return
	}
	handle := f.Handlers[route]
	if handle == nil && r.URL.Path == api.LogsSearch.Path { // as on a server that cannot search
		http.NotFound(reply, r)
		return
	}
	if handle == nil {
		http.Error(reply, "unknown route "+r.URL.Path, http.StatusNotFound)
		return
	}
	f.Mu.Lock()
	defer f.Mu.Unlock()
	if index, _ := strconv.ParseUint(q.Get("index"), 10, 64); index > 0 {
		f.block(index)
	} else {
		f.trackPoll(route)
	}
	resp, err := handle(arg, q, body)
	reply.Header().Set(api.HeaderIndex, strconv.FormatUint(f.Index, 10))
	if err != nil {
		cluster.SetErrorHeaders(reply.Header(), err)
		http.Error(reply, err.Error(), cluster.CodeOf(err).Status())
		return
	}
	_ = json.NewEncoder(reply).Encode(resp)
}

func (f *Cluster) match(r *http.Request) (api.Route, string) {
	var best api.Route
	var found string
	for route := range f.Handlers {
		if arg, ok := route.Match(r.URL.Path); ok && route.Method == r.Method && len(route.Path) > len(best.Path) {
			best, found = route, arg
		}
	}
	if arg, ok := api.FSLogs.Match(r.URL.Path); ok {
		return api.FSLogs, arg
	}
	return best, found
}

// trackPoll tracks the monitor's polls, which read evaluations first and allocations last.
func (f *Cluster) trackPoll(route api.Route) {
	switch route {
	case api.JobEvalsList, api.NodeRead:
		f.Polling = true
	case api.JobAllocsList, api.NodeAllocsList:
		f.Polling, f.Seen = false, f.Index
		f.Changed.Broadcast()
	}
}

func (f *Cluster) block(index uint64) {
	for f.Index <= index && !f.closed {
		if f.Seen == f.Index && !f.Polling && len(f.Steps) > 0 {
			step := f.Steps[0]
			f.Steps = f.Steps[1:]
			f.Index++
			step()
			f.Changed.Broadcast()
			continue
		}
		f.Changed.Wait()
	}
}

func (f *Cluster) routes() map[api.Route]func(string, url.Values, []byte) (any, error) {
	type args = url.Values
	job := func(read func(key cluster.JobKey) (any, error)) func(string, args, []byte) (any, error) {
		return func(id string, q args, _ []byte) (any, error) { return read(f.key(id, q)) }
	}
	return map[api.Route]func(string, args, []byte) (any, error){
		api.JobsList:     func(_ string, q args, _ []byte) (any, error) { return f.jobList(q), nil },
		api.JobsRegister: func(_ string, _ args, body []byte) (any, error) { return f.register(body) },
		api.JobValidate:  func(_ string, _ args, body []byte) (any, error) { return f.validation(body), nil },
		api.JobFeaturesRead: func(string, args, []byte) (any, error) {
			return api.JobFeatures{Level: cluster.NewestFeatureLevel(), ServerLevel: cluster.NewestFeatureLevel()}, nil
		},
		api.JobPlan: func(_ string, _ args, body []byte) (any, error) { return f.planJob(body) },
		api.JobRead: func(id string, q args, _ []byte) (any, error) {
			job, err := f.job(f.key(id, q))
			if err != nil || q.Get("ports") != "true" {
				return job, err
			}
			return f.withPorts(job), nil
		},
		api.JobDeregister: func(id string, q args, _ []byte) (any, error) {
			return f.deregister(f.key(id, q), q.Get("purge") == "true")
		},
		api.JobDispatch: func(id string, q args, body []byte) (any, error) {
			return f.dispatch(f.key(id, q), q.Get("idempotency_token"), body)
		},
		api.JobPeriodicForce: job(f.force),
		api.JobVersionsList:  job(func(key cluster.JobKey) (any, error) { return f.versions(key), nil }),
		api.JobAllocsList: job(func(key cluster.JobKey) (any, error) {
			return f.stubs(func(a *cluster.Allocation) bool { return a.Job.Key() == key }), nil
		}),
		api.JobEvalsList:     job(func(key cluster.JobKey) (any, error) { return f.evaluations(key.ID), nil }),
		api.JobLatestDeploy:  job(func(key cluster.JobKey) (any, error) { return f.latest(key), nil }),
		api.JobSummaryRead:   job(func(key cluster.JobKey) (any, error) { return f.summary(key), nil }),
		api.JobWhyRead:       job(f.diagnose),
		api.JobSubmissionGet: job(func(key cluster.JobKey) (any, error) { return f.Submissions[key.ID], nil }),
		api.AllocsList: func(_ string, q args, _ []byte) (any, error) {
			return f.stubs(func(a *cluster.Allocation) bool { return strings.HasPrefix(a.ID.String(), q.Get("prefix")) }), nil
		},
		api.AllocRead:       func(id string, _ args, _ []byte) (any, error) { return f.alloc(id) },
		api.AllocStop:       func(id string, _ args, _ []byte) (any, error) { return f.stopAlloc(id) },
		api.AllocRestart:    func(id string, _ args, _ []byte) (any, error) { return cluster.IndexResponse{Index: f.Index}, nil },
		api.AllocNodeChecks: func(string, args, []byte) (any, error) { return f.checks(), nil },
		api.FSList:          func(string, args, []byte) (any, error) { return f.files(), nil },
		api.NodesList:       func(string, args, []byte) (any, error) { return f.nodeList(), nil },
		api.NodeRead:        func(id string, _ args, _ []byte) (any, error) { return f.nodeBy(id) },
		api.NodesImpact:     func(_ string, q args, _ []byte) (any, error) { return f.impacts(q.Get("node")), nil },
		api.NodeEligibility: func(id string, _ args, body []byte) (any, error) { return f.setEligibility(id, body) },
		api.NodeDrain:       func(id string, _ args, body []byte) (any, error) { return f.drain(id, body) },
		api.NodeAllocsList: func(id string, _ args, _ []byte) (any, error) {
			return slices.Collect(func(yield func(*cluster.Allocation) bool) {
				for _, a := range f.Allocs {
					if a.NodeID.String() == id && !yield(a) {
						return
					}
				}
			}), nil
		},
		api.EvalsList: func(_ string, q args, _ []byte) (any, error) { return f.evaluations(q.Get("job")), nil },
		api.EvalRead:  func(id string, _ args, _ []byte) (any, error) { return f.evaluation(id) },
		api.EvalAllocsList: func(id string, _ args, _ []byte) (any, error) {
			return f.stubs(func(a *cluster.Allocation) bool { return a.EvalID.String() == id }), nil
		},
		api.DeploysList:  func(string, args, []byte) (any, error) { return f.deployments, nil },
		api.DeployRead:   func(id string, _ args, _ []byte) (any, error) { return f.deploymentBy(id) },
		api.ServicesList: func(string, args, []byte) (any, error) { return f.services(), nil },
		api.ServiceRead:  func(name string, _ args, _ []byte) (any, error) { return f.endpoints(name), nil },
		api.SearchPrefix: func(_ string, _ args, body []byte) (any, error) { return f.search(body) },
		api.StatusLeader: func(string, args, []byte) (any, error) { return "192.0.2.7:4647", nil },
		api.AgentSelf: func(string, args, []byte) (any, error) {
			return api.Agent{Stats: map[string]map[string]string{"client": {"node_id": f.Nodes[0].ID.String()}}}, nil
		},
		api.AgentMembers: func(string, args, []byte) (any, error) { return f.members(), nil },
		api.AgentCluster: func(string, args, []byte) (any, error) { return f.view(), nil },
	}
}

func (f *Cluster) key(id string, q url.Values) cluster.JobKey {
	namespace := cmp.Or(q.Get("namespace"), cluster.DefaultNamespace)
	return cluster.JobKey{Namespace: namespace, ID: id}
}

func (f *Cluster) keys() []cluster.JobKey {
	return slices.SortedFunc(maps.Keys(f.Jobs), func(a, b cluster.JobKey) int {
		return strings.Compare(a.Namespace+"\x00"+a.ID, b.Namespace+"\x00"+b.ID)
	})
}

func (f *Cluster) newest(key cluster.JobKey) *cluster.Job { return f.Jobs[key][len(f.Jobs[key])-1] }

func (f *Cluster) job(key cluster.JobKey) (*cluster.Job, error) {
	if len(f.Jobs[key]) == 0 {
		return nil, cluster.Errorf(cluster.CodeNotFound, "job not found")
	}
	return f.newest(key), nil
}

// withPorts returns the job with its ports on one address.
func (f *Cluster) withPorts(job *cluster.Job) api.JobWithPorts {
	all := api.JobWithPorts{Job: job, Ports: []api.PlanPort{}}
	for i := range job.TaskGroups {
		g := &job.TaskGroups[i]
		for _, port := range g.PortRequests() {
			all.Ports = append(all.Ports, api.PlanPort{Type: cluster.DiffNone, TaskGroup: g.Name, Label: port.Label, Value: port.Value, To: port.To,
				Services: []string{"web"}, Addresses: []string{"192.168.1.7"}, Reach: cluster.ExposureLAN, AtMost: g.Listens()})
		}
	}
	return all
}

func (f *Cluster) jobList(q url.Values) []api.JobListStub {
	list := []api.JobListStub{}
	for _, key := range f.keys() {
		j := f.newest(key)
		if strings.HasPrefix(j.ID, q.Get("prefix")) && (q.Get("namespace") == "*" || key.Namespace == f.key("", q).Namespace) {
			list = append(list, api.JobListStub{ID: j.ID, ParentID: j.ParentID, Periodic: j.IsPeriodic(), ParameterizedJob: j.IsParameterized(), Name: j.Name, Namespace: j.Namespace, Type: j.Type, Priority: j.Priority,
				Status: j.Status, Stop: j.Stop, SubmitTime: j.SubmitTime})
		}
	}
	return list
}

func (f *Cluster) versions(key cluster.JobKey) api.JobVersions {
	list := slices.Clone(f.Jobs[key])
	slices.Reverse(list)
	return api.JobVersions{Versions: list}
}

func (f *Cluster) stubs(which func(*cluster.Allocation) bool) []api.AllocListStub {
	list := []api.AllocListStub{}
	for _, a := range f.Allocs {
		if which(a) {
			list = append(list, api.StubOf(a))
		}
	}
	return list
}

func (f *Cluster) evaluations(job string) []*cluster.Evaluation {
	list := []*cluster.Evaluation{}
	for _, e := range slices.Backward(f.evals) {
		if job == "" || e.JobID == job {
			list = append(list, e)
		}
	}
	return list
}

func (f *Cluster) latest(key cluster.JobKey) *cluster.Deployment {
	for _, d := range slices.Backward(f.deployments) {
		if d.JobID == key.ID {
			return d
		}
	}
	return nil
}

func (f *Cluster) summary(key cluster.JobKey) *cluster.JobSummary {
	s := &cluster.JobSummary{JobID: key.ID, Summary: map[string]cluster.GroupSummary{}}
	if f.newest(key).IsPeriodic() {
		s.Launches = &cluster.Launches{Last: Now.Unix() - 60, Missed: 3, LastMissed: cluster.SlotRange{From: Now.Unix() - 7200, To: Now.Unix() - 3600},
			Skipped: 1, LastSkipped: Now.Unix() - 300}
		s.HeldUp = `job "x" is too large for quota "one": it needs 1 more allocation`
	}
	for _, j := range f.keys() {
		if launch := f.newest(j); launch.ParentID == key.ID {
			s.Children.Add(launch.Status)
		}
	}
	for i := range f.newest(key).TaskGroups {
		s.Summary[f.newest(key).TaskGroups[i].Name] = cluster.GroupSummary{}
	}
	for _, a := range f.Allocs {
		if a.Job.Key() != key {
			continue
		}
		g := s.Summary[a.TaskGroup]
		switch a.ClientStatus {
		case cluster.ClientPending:
			g.Starting++
		case cluster.ClientRunning:
			g.Running++
		case cluster.ClientComplete:
			g.Complete++
		case cluster.ClientFailed:
			g.Failed++
		}
		s.Summary[a.TaskGroup] = g
	}
	return s
}

// diagnose diagnoses the job like a server.
func (f *Cluster) diagnose(key cluster.JobKey) (any, error) {
	job, err := f.job(key)
	if err != nil {
		return nil, err
	}
	e := cluster.DiagnosisInput{Now: Now, Job: job, Versions: f.versions(key).Versions, Evals: f.evaluations(key.ID), Nodes: f.Nodes, Summary: f.summary(key)}
	for _, d := range f.deployments {
		if d.JobID == key.ID {
			e.Deployments = append(e.Deployments, d)
		}
	}
	for _, a := range f.Allocs {
		if a.Job.Key() == key {
			passing := *a
			passing.Passing = 1<<len(a.Group().AllServices()) - 1
			e.Allocs = append(e.Allocs, &passing)
		}
	}
	return e.Diagnose(), nil
}

func (f *Cluster) validation(body []byte) *api.JobValidateResponse {
	resp := &api.JobValidateResponse{DriverConfigValidated: true}
	var req api.JobValidateRequest
	if json.Unmarshal(body, &req) == nil {
		job, err := cluster.DecodeJob(req.Job)
		resp.FeatureChecked = err == nil && job.GatedFeature() != ""
	}
	if f.ValidationError != "" {
		resp.ValidationErrors, resp.Error = []string{f.ValidationError}, cluster.Problems{{Text: f.ValidationError}}.Error()
	}
	return resp
}

func (f *Cluster) alloc(id string) (*cluster.Allocation, error) {
	for _, a := range f.Allocs {
		if a.ID.String() == id {
			return a, nil
		}
	}
	return nil, cluster.Errorf(cluster.CodeNotFound, "alloc not found")
}

func (f *Cluster) checks() map[string]cluster.CheckStatus {
	return map[string]cluster.CheckStatus{"c1": {Check: "alive", Service: "web", Task: "", Mode: "healthiness", Status: cluster.CheckSuccess, Output: "200 OK\nmore"}}
}

func (f *Cluster) nodeList() []api.NodeListStub {
	list := []api.NodeListStub{}
	for _, n := range f.Nodes {
		list = append(list, api.NodeListStub{ID: n.ID, Name: n.Name, Address: "192.0.2.7", Datacenter: n.Datacenter, NodePool: n.NodePool, NodeClass: n.NodeClass,
			Version: "0.1.0", Status: n.Status, SchedulingEligibility: n.SchedulingEligibility, Drain: n.DrainStrategy != nil,
			Volumes: n.HostVolumes(), Impediment: n.Impediment})
	}
	return list
}

func (f *Cluster) nodeBy(id string) (*cluster.Node, error) {
	for _, n := range f.Nodes {
		if n.ID.String() == id {
			return n, nil
		}
	}
	return nil, cluster.Errorf(cluster.CodeNotFound, "node not found")
}

func (f *Cluster) evaluation(id string) (*cluster.Evaluation, error) {
	for _, e := range f.evals {
		if e.ID.String() == id {
			return e, nil
		}
	}
	return nil, cluster.Errorf(cluster.CodeNotFound, "eval not found")
}

func (f *Cluster) deploymentBy(id string) (*cluster.Deployment, error) {
	for _, d := range f.deployments {
		if d.ID.String() == id {
			return d, nil
		}
	}
	return nil, cluster.Errorf(cluster.CodeNotFound, "deployment not found")
}

func (f *Cluster) endpoints(name string) []cluster.ServiceRegistration {
	list := []cluster.ServiceRegistration{}
	for _, a := range f.Allocs {
		if a.ClientStatus != cluster.ClientRunning {
			continue
		}
		for _, s := range a.Group().AllServices() {
			if s.Name == name {
				list = append(list, cluster.ServiceRegistration{ServiceName: name, JobID: a.JobID(), Address: "192.0.2.7", Port: 20000 + int(a.Index),
					Tags: s.Tags, NodeID: a.NodeID, AllocID: a.ID, Namespace: a.Namespace(), Passing: true})
			}
		}
	}
	return list
}

func (f *Cluster) services() []api.ServiceList {
	l := api.ServiceList{Namespace: "default"}
	seen := map[string]bool{}
	for _, a := range f.Allocs {
		for _, s := range a.Group().AllServices() {
			if !seen[s.Name] && a.ClientStatus == cluster.ClientRunning {
				seen[s.Name] = true
				l.Services = append(l.Services, api.ServiceStub{ServiceName: s.Name, Tags: s.Tags})
			}
		}
	}
	return []api.ServiceList{l}
}

func (f *Cluster) search(body []byte) (any, error) {
	var req api.SearchRequest
	if err := json.Unmarshal(body, &req); err != nil {
		return nil, err
	}
	found := map[string][]string{}
	add := func(context, id string) {
		if strings.HasPrefix(id, req.Prefix) {
			found[context] = append(found[context], id)
		}
	}
	for _, key := range f.keys() {
		add("jobs", key.ID)
	}
	for _, a := range f.Allocs {
		add("allocs", a.ID.String())
	}
	for _, n := range f.Nodes {
		add("nodes", n.ID.String())
	}
	for _, e := range f.evals {
		add("evals", e.ID.String())
	}
	for _, d := range f.deployments {
		add("deployment", d.ID.String())
	}
	return api.SearchResponse{Matches: found}, nil
}

func (f *Cluster) members() api.Members {
	return api.Members{ServerName: "n1.global", Members: []api.Member{{Name: "n1.global", Addr: "192.0.2.7", Port: 4648, Status: "alive",
		Tags: map[string]string{"id": serverOne.String(), "rpc_addr": "192.0.2.7", "port": "4647", "raft_vsn": "3", "build": "0.1.0", "dc": "dc1", "region": "global"}}}}
}

var serverOne = cluster.ID{0x70, 1, 2, 3, 4, 5, 0x46, 7, 0x88}

func (f *Cluster) view() api.ClusterView {
	return api.ClusterView{Authority: make([]byte, 32), Node: serverOne, Name: "n1", Server: true, Leader: serverOne, Nodes: 3, NodesAlive: 2, Servers: []api.ServerView{{
		ID: serverOne, Name: "n1", Address: "192.0.2.7:4647", HTTPS: f.https, Status: "alive", Copy: &api.Copy{LastIndex: f.Index, LastTerm: 2, Leader: serverOne, Voters: []cluster.ID{serverOne}}}}}
}

func (f *Cluster) String() string { return fmt.Sprintf("world at %d", f.Index) }

// Forbidden is a handler that denies every request.
func Forbidden(string, url.Values, []byte) (any, error) {
	return nil, cluster.Errorf(cluster.CodeForbidden, "Permission denied")
}
