package nomadapi

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"sort"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
)

// pauseBriefly waits between two attempts. It returns false once ctx is cancelled.
func pauseBriefly(ctx context.Context) bool {
	select {
	case <-time.After(50 * time.Millisecond):
		return true
	case <-ctx.Done():
		return false
	}
}

// awaitEvent reads the stream until an event matches.
func awaitEvent(t *testing.T, stream <-chan *api.Events, what string, fits func(*api.Event) bool) {
	t.Helper()
	timeout := time.After(waitTimeout)
	for {
		select {
		case events, ok := <-stream:
			if !ok || events.Err != nil {
				t.Fatalf("wait for %s: the stream has ended: %+v", what, events)
			}
			for i := range events.Events {
				if fits(&events.Events[i]) {
					return
				}
			}
		case <-timeout:
			t.Fatalf("wait for %s: no such event", what)
		}
	}
}

// TestJobEvents follows a job through its events, and decodes each kind of payload with the client.
func TestJobEvents(t *testing.T) {
	client := connect(t)
	id := fmt.Sprintf("events-%d", os.Getpid())
	stream, err := client.EventStream().Stream(t.Context(), map[api.Topic][]string{api.TopicAll: {id}, api.TopicNode: {"*"}}, 0, nil)
	if err != nil {
		t.Fatal(err)
	}
	if _, _, err := client.Jobs().Register(counterJob(id), nil); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Jobs().Deregister(id, true, nil) })
	awaitEvent(t, stream, "the job", func(e *api.Event) bool {
		job, err := e.Job()
		return err == nil && job != nil && *job.ID == id && e.Type == "JobRegistered" && *job.TaskGroups[0].Count == 1
	})
	awaitEvent(t, stream, "its evaluation", func(e *api.Event) bool {
		eval, err := e.Evaluation()
		return err == nil && eval != nil && eval.JobID == id
	})
	running := ""
	awaitEvent(t, stream, "its instance", func(e *api.Event) bool {
		alloc, err := e.Allocation()
		if err != nil {
			t.Fatalf("read %s of %s: %v", e.Type, e.Topic, err)
		}
		if alloc == nil || alloc.ClientStatus != api.AllocClientStatusRunning {
			return false
		}
		running = alloc.ID
		return alloc.JobID == id && alloc.TaskStates["main"].State == "running" && alloc.NodeName != ""
	})
	awaitEvent(t, stream, "its service or deployment", func(e *api.Event) bool {
		service, err := e.Service()
		if err != nil {
			t.Fatal(err)
		}
		deployment, err := e.Deployment()
		if err != nil {
			t.Fatal(err)
		}
		return service != nil && service.AllocID == running && service.Port > 0 || deployment != nil && deployment.Status == "successful"
	})
	if _, _, err := client.Jobs().Deregister(id, true, nil); err != nil {
		t.Fatal(err)
	}
	awaitEvent(t, stream, "its end", func(e *api.Event) bool {
		job, deleted, err := e.DeregisteredJob()
		return err == nil && job != nil && deleted
	})
	for _, wrong := range []map[api.Topic][]string{{"Moon": {"*"}}} {
		if _, err := client.EventStream().Stream(t.Context(), wrong, 0, nil); err == nil || !strings.Contains(err.Error(), "400") {
			t.Errorf("topics %v: %v, want status 400", wrong, err)
		}
	}
}

// TestTraefikAndPrometheusFindServices makes the requests of Traefik's provider (exposedByDefault =
// false, stale = true, watch) and of Prometheus' discovery, which are the same without a filter.
func TestTraefikAndPrometheusFindServices(t *testing.T) {
	plain := connect(t)
	namespace := fmt.Sprintf("ways-%d", os.Getpid())
	if _, err := plain.Namespaces().Register(&api.Namespace{Name: namespace}, nil); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { plain.Namespaces().Delete(namespace, nil) })
	policy := &api.ACLPolicy{Name: namespace, Rules: fmt.Sprintf(`namespace %q { capabilities = ["list-jobs", "read-job"] }`, namespace)}
	if _, err := plain.ACLPolicies().Upsert(policy, nil); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { plain.ACLPolicies().Delete(namespace, nil) })
	token, _, err := plain.ACLTokens().Create(&api.ACLToken{Name: "proxy", Type: "client", Policies: []string{namespace}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { plain.ACLTokens().Delete(token.AccessorID, nil) })
	client, err := api.NewClient(&api.Config{Address: os.Getenv("CLUSTER_ADDR"), SecretID: token.SecretID, Namespace: namespace, Region: "global"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)

	updates, err := client.EventStream().Stream(t.Context(), map[api.Topic][]string{api.TopicService: {"*"}}, 0, &api.QueryOptions{Namespace: namespace})
	if err != nil {
		t.Fatalf("watch: %v", err)
	}
	job := counterJob("shop")
	job.Namespace = &namespace
	hidden := *job.TaskGroups[0].Services[0]
	hidden.Name = "hidden"
	job.TaskGroups[0].Services[0].Tags = []string{"traefik.enable=true", "traefik.http.routers.shop.rule=Host(`shop.example.org`)"}
	job.TaskGroups[0].Services = append(job.TaskGroups[0].Services, &hidden)
	if _, _, err := plain.Jobs().Register(job, &api.WriteOptions{Namespace: namespace}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { plain.Jobs().Deregister("shop", true, &api.WriteOptions{Namespace: namespace}) })
	awaitEvent(t, updates, "the service", func(e *api.Event) bool { return e.Type == "ServiceRegistration" })

	for _, stale := range []bool{true, false} {
		stubs, _, err := client.Services().List(&api.QueryOptions{AllowStale: stale})
		if err != nil || len(stubs) != 1 || len(stubs[0].Services) != 2 {
			t.Fatalf("list services (stale %t): %+v, %v; want 2 services", stale, stubs, err)
		}
		found := map[string]int{}
		for _, service := range stubs[0].Services {
			exposed, _, err := client.Services().Get(service.ServiceName, &api.QueryOptions{AllowStale: stale, Filter: `Tags contains "traefik.enable=true"`})
			if err != nil {
				t.Fatal(err)
			}
			all, _, err := client.Services().Get(service.ServiceName, &api.QueryOptions{AllowStale: stale})
			if err != nil || len(all) != 1 {
				t.Fatalf("read service %s: %+v, %v; want 1 registration", service.ServiceName, all, err)
			}
			if s := all[0]; s.ID == "" || s.Address == "" || s.Port == 0 || s.NodeID == "" || s.Datacenter == "" || s.Namespace != namespace || s.ServiceName != service.ServiceName || len(s.Tags) == 0 {
				t.Errorf("the registration has empty fields: %+v", s)
			}
			found[service.ServiceName] = len(exposed)
		}
		if found["shop"] != 1 || found["hidden"] != 0 {
			t.Errorf("exposed services = %v, want only shop", found)
		}
	}
	// With allowEmptyServices = true, Traefik reads the jobs too.
	if jobs, _, err := client.Jobs().List(&api.QueryOptions{AllowStale: true}); err != nil || len(jobs) != 1 {
		t.Errorf("list jobs: %+v, %v; want 1", jobs, err)
	} else if job, _, err := client.Jobs().Info(jobs[0].ID, nil); err != nil || job.TaskGroups[0].Services[0].Tags[0] != "traefik.enable=true" {
		t.Errorf("read job: %+v, %v; want its Traefik tag", job, err)
	}
	if other, _, err := client.Services().List(&api.QueryOptions{Namespace: "default"}); err == nil && len(other) > 0 {
		t.Errorf("the token reads another namespace: %+v", other)
	}
}

// eventRecord is the part of an event that must be the same on all servers.
type eventRecord struct {
	index     uint64
	topic     api.Topic
	kind, key string
	state     string // the object's new state, for the kinds that the test compares
}

func recordEvent(e *api.Event) eventRecord {
	one := eventRecord{index: e.Index, topic: e.Topic, kind: e.Type, key: e.Key}
	if alloc, err := e.Allocation(); err == nil && alloc != nil {
		one.state = allocationState(alloc.ClientStatus, alloc.DesiredStatus, alloc.ModifyIndex)
	}
	if job, err := e.Job(); err == nil && job != nil && job.JobModifyIndex != nil && job.Stop != nil {
		one.state = jobState(*job.Stop, *job.JobModifyIndex)
	}
	return one
}

func allocationState(client, desired string, index uint64) string {
	return fmt.Sprintf("%s, to %s, changed at %d", client, desired, index)
}

func jobState(stopped bool, index uint64) string {
	return fmt.Sprintf("stopped: %t, changed at %d", stopped, index)
}

// errEventsExpired means that a server no longer has the requested events.
var errEventsExpired = errors.New("the server does not remember what happened")

// readEvents passes each batch of events from an index on to done, until that returns true. It
// returns the next index.
func readEvents(ctx context.Context, client *api.Client, next uint64, done func(*api.Events) bool) (uint64, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := client.EventStream().Stream(ctx, nil, next, &api.QueryOptions{Namespace: "*"})
	if err != nil {
		return next, err
	}
	for events := range stream {
		if events.Err != nil {
			return next, events.Err
		}
		if slices.ContainsFunc(events.Events, func(e api.Event) bool { return e.Type == "EventsMissing" }) {
			return next, errEventsExpired
		}
		if len(events.Events) == 0 {
			continue
		}
		if events.Index < next {
			return next, fmt.Errorf("events of %d come after those of %d", events.Index, next-1)
		}
		next = events.Index + 1
		if done(events) {
			return next, nil
		}
	}
	return next, io.ErrUnexpectedEOF
}

// eventReader reads all events, and fails over to the next server when one is lost.
type eventReader struct {
	mu     sync.Mutex
	all    []eventRecord
	next   uint64
	breaks int
}

func (r *eventReader) run(ctx context.Context, clients []*api.Client) error {
	next, missing := uint64(1), 0
	for i := 0; ; i++ {
		last := next
		var err error
		next, err = readEvents(ctx, clients[i%len(clients)], next, func(events *api.Events) bool {
			r.mu.Lock()
			defer r.mu.Unlock()
			for e := range events.Events {
				r.all = append(r.all, recordEvent(&events.Events[e]))
			}
			r.next = events.Index + 1
			return false
		})
		if missing++; next != last {
			missing = 0
		}
		if errors.Is(err, errEventsExpired) && missing > 100 {
			return err
		}
		r.mu.Lock()
		r.breaks++
		r.mu.Unlock()
		if !pauseBriefly(ctx) {
			return nil
		}
	}
}

// between waits for the events up to last, and returns those from first to last inclusive.
func (r *eventReader) between(t *testing.T, first, last uint64) []eventRecord {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	for {
		r.mu.Lock()
		all, next := r.all, r.next
		r.mu.Unlock()
		if next > last {
			from := sort.Search(len(all), func(i int) bool { return all[i].index >= first })
			return all[from:sort.Search(len(all), func(i int) bool { return all[i].index > last })]
		}
		if !pauseBriefly(ctx) {
			t.Fatalf("no event for index %d; the last one had %d", last, next-1)
		}
	}
}

// churn changes jobs until ctx is cancelled. Most only get new versions; one starts and stops
// allocations.
func churn(ctx context.Context, clients []*api.Client, registered map[uint64]bool) {
	for round := 0; pauseBriefly(ctx); round++ {
		job := counterJob(fmt.Sprint("churn-", round%7))
		job.TaskGroups[0].Count, job.Meta = new(0), map[string]string{"round": fmt.Sprint(round)}
		if round%7 == 0 {
			job.TaskGroups[0].Count = new(round / 7 % 3)
		}
		if response, _, err := clients[round%len(clients)].Jobs().Register(job, nil); err == nil { // otherwise that server is down, and the next round uses another
			registered[response.JobModifyIndex] = true
		}
	}
}

// TestEventStreamSurvivesServerLoss changes jobs while the caller kills one server after another. A
// reader that resumes at the next index on the next server gets every event once. All servers
// return the same events, and each object's last event matches its state.
func TestEventStreamSurvivesServerLoss(t *testing.T) {
	addresses := strings.Fields(os.Getenv("CLUSTER_ADDRS"))
	if len(addresses) < 3 {
		t.Skip("CLUSTER_ADDRS does not name three servers, with spaces between them")
	}
	long, err := time.ParseDuration(os.Getenv("CLUSTER_CHURN"))
	if err != nil {
		t.Fatal(err)
	}
	var clients []*api.Client
	for _, address := range addresses {
		client, err := api.NewClient(&api.Config{Address: address})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(client.Close)
		clients = append(clients, client)
	}
	registered := map[uint64]bool{}
	changing, stop := context.WithCancel(t.Context())
	reading, leave := context.WithCancel(t.Context())
	defer leave()
	defer stop()
	var live eventReader
	ended, changed := make(chan error, 1), make(chan struct{})
	go func() { ended <- live.run(reading, clients) }()
	go func() { churn(changing, clients, registered); close(changed) }()

	from, compared, begin := uint64(1), 0, time.Now()
	for over := false; !over; {
		select {
		case err := <-ended:
			t.Fatal(err)
		case <-time.After(min(15*time.Second, long-time.Since(begin))): // servers keep a limited number of events
		}
		if over = time.Since(begin) >= long; over {
			stop()
			<-changed
		}
		to := register(t, clients, "mark")
		got := live.between(t, from, to)
		for i, client := range clients {
			var again []eventRecord
			for asked := time.Now(); time.Since(asked) < waitTimeout; { // it may just have been killed
				again = again[:0]
				_, err := readEvents(t.Context(), client, from, func(events *api.Events) bool {
					for e := range events.Events {
						again = append(again, recordEvent(&events.Events[e]))
					}
					return events.Index >= to
				})
				if err == nil {
					if compared++; !slices.Equal(again, got) {
						t.Errorf("indexes %d to %d: server %d replays %d events, want the subscriber's %d", from, to, i, len(again), len(got))
					}
					break
				}
				if errors.Is(err, errEventsExpired) { // it started later, and reports that
					break
				}
				pauseBriefly(t.Context())
			}
		}
		from = to + 1
	}
	compareWithState(t, clients, &live)

	leave()
	if err := <-ended; err != nil {
		t.Error(err)
	}
	t.Logf("%d events for %d registrations in %s, with %d servers lost; %d replays matched", len(live.all), len(registered), time.Since(begin).Round(time.Second), live.breaks-1, compared)
	for _, e := range live.all {
		if e.kind == "JobRegistered" {
			delete(registered, e.index)
		}
	}
	if len(registered) > 0 {
		t.Errorf("%d registrations have no event", len(registered))
	}
	if compared < 3 || live.breaks < 2 { // the last break is the end of the test
		t.Errorf("%d comparisons and %d server switches, want at least 3 and 2", compared, live.breaks)
	}
}

// register updates a job without allocations, and returns the write's index.
func register(t *testing.T, clients []*api.Client, id string) uint64 {
	t.Helper()
	job := counterJob(id)
	job.TaskGroups[0].Count, job.Meta = new(0), map[string]string{"at": time.Now().String()}
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	for i := 0; pauseBriefly(ctx); i++ {
		if response, _, err := clients[i%len(clients)].Jobs().Register(job, nil); err == nil {
			return response.JobModifyIndex
		}
	}
	t.Fatalf("job %s cannot be registered", id)
	return 0
}

// compareWithState checks that, once the cluster is quiet, each object matches the reader's last
// event for it.
func compareWithState(t *testing.T, clients []*api.Client, live *eventReader) {
	t.Helper()
	wrong := []string{"nobody was asked"}
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	for i := 0; len(wrong) > 0; i++ {
		if !pauseBriefly(ctx) {
			t.Fatalf("%d objects differ from their last event, such as %s", len(wrong), wrong[0])
		}
		q := &api.QueryOptions{Namespace: "*"}
		allocs, _, err := clients[i%len(clients)].Allocations().List(q)
		if err != nil {
			continue
		}
		jobs, _, err := clients[i%len(clients)].Jobs().List(q)
		if err != nil {
			continue
		}
		heard := map[string]string{}
		live.mu.Lock()
		for _, e := range live.all {
			if e.state != "" {
				heard[string(e.topic)+e.key] = e.state
			}
		}
		live.mu.Unlock()
		wrong = nil
		check := func(topic api.Topic, key, is string) {
			if last := heard[string(topic)+key]; last != is {
				wrong = append(wrong, fmt.Sprintf("%s %s: it is %s, told was %s", topic, key, is, last))
			}
		}
		for _, a := range allocs {
			check(api.TopicAllocation, a.ID, allocationState(a.ClientStatus, a.DesiredStatus, a.ModifyIndex))
		}
		for _, j := range jobs {
			check(api.TopicJob, j.ID, jobState(j.Stop, j.JobModifyIndex))
		}
		if len(allocs) == 0 || len(jobs) == 0 {
			wrong = []string{"there is nothing"}
		}
	}
}
