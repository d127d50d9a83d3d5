package web

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// eventLines returns the past events, one per line.
func (a *testAPI) eventLines(q api.EventsQuery) string {
	a.t.Helper()
	q.End = true
	stream, err := a.client.EventStream(a.t.Context(), q)
	if err != nil {
		return err.Error()
	}
	defer stream.Close()
	var b strings.Builder
	for {
		events, err := stream.Next()
		if errors.Is(err, io.EOF) {
			return b.String()
		}
		if err != nil {
			return b.String() + err.Error()
		}
		for _, e := range events.Events {
			if e.Index != events.Index {
				a.t.Errorf("event index = %d, want the batch's index %d", e.Index, events.Index)
			}
			fmt.Fprintf(&b, "%d %s %s\n", e.Index, e.Topic, e.Type)
		}
	}
}

func TestEventStreamReportsChanges(t *testing.T) {
	w := newTestAPI(t)
	alloc := w.populate("web")[0]
	w.apply(reportComplete(alloc))
	w.apply(&state.DeregisterJob{At: 9, Namespace: "default", ID: "web", Purge: true})
	want := `11 Node NodeRegistration
12 Node NodeStreamEvent
13 Job JobRegistered
13 Evaluation EvaluationUpdated
14 Deployment PlanResult
14 Allocation PlanResult
14 Evaluation EvaluationUpdated
14 Job JobUpdated
15 Allocation AllocationUpdated
15 Service ServiceRegistration
16 Allocation AllocationUpdated
16 Service ServiceDeregistration
16 Job JobUpdated
17 Job JobDeregistered
`
	if got := w.eventLines(api.EventsQuery{Index: 1}); got != want {
		t.Errorf("events:\n%s\nwant:\n%s", got, want)
	}
	id := alloc.ID.String()
	for _, c := range []struct {
		topics []string
		want   string
	}{
		{[]string{"Service:web"}, "15 Service ServiceRegistration\n16 Service ServiceDeregistration\n"},
		{[]string{"service:*"}, "15 Service ServiceRegistration\n16 Service ServiceDeregistration\n"},
		{[]string{"Service:other"}, ""},
		{[]string{"Allocation:" + id, "Node"}, "11 Node NodeRegistration\n12 Node NodeStreamEvent\n14 Allocation PlanResult\n15 Allocation AllocationUpdated\n16 Allocation AllocationUpdated\n"},
		{[]string{"Deployment:web"}, "14 Deployment PlanResult\n"},
		{[]string{"*:web"}, strings.Join(slices.DeleteFunc(strings.SplitAfter(want, "\n"), func(l string) bool { return strings.Contains(l, "Node") }), "")},
		{[]string{"Jobs"}, `Invalid topic "Jobs": did you mean Job?`},
	} {
		if got := w.eventLines(api.EventsQuery{Topics: c.topics}); got != c.want {
			t.Errorf("topics %q: events:\n%s\nwant:\n%s", c.topics, got, c.want)
		}
	}
	if got := w.eventLines(api.EventsQuery{Topics: []string{"Job"}, Index: 15}); got != "16 Job JobUpdated\n17 Job JobDeregistered\n" {
		t.Errorf("from 15 on:\n%s\nwant the job events 16 and 17", got)
	}
	if got := w.eventLines(api.EventsQuery{Topics: []string{"Evaluation", "Node"}, Last: 3}); got != "12 Node NodeStreamEvent\n13 Evaluation EvaluationUpdated\n14 Evaluation EvaluationUpdated\n" {
		t.Errorf("the last 3:\n%s\nwant the events 12 to 14", got)
	}
}

func TestBriefEventsOmitPayload(t *testing.T) {
	w := newTestAPI(t)
	w.populate("web")
	got := w.do("GET", "/v1/event/stream?index=1&follow=false&brief=true&topic=Job", "")
	var indexes []uint64
	for line := range strings.Lines(got.body) {
		var events api.Events
		if err := json.Unmarshal([]byte(line), &events); err != nil || len(events.Events) != 0 || events.Time.IsZero() {
			t.Errorf("%s: %v, want a time and no events", line, err)
		}
		indexes = append(indexes, events.Index)
	}
	if !slices.Equal(indexes, []uint64{13, 14}) {
		t.Errorf("job event indexes = %v, want 13 and 14", indexes)
	}
}

// TestEventStreamIsACLFiltered has two subscribers, and revokes the access of one.
func TestEventStreamIsACLFiltered(t *testing.T) {
	w := newACLTestAPI(t, map[string]string{
		"ops":  `node { policy = "read" }`,
		"dev":  `namespace "default" { policy = "read" }`,
		"none": `namespace "other" { policy = "read" }`,
	})
	read := func(secret string) (*api.EventStream, error) {
		client, err := api.New(api.Config{Address: w.url, Token: secret})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(client.Close)
		return client.EventStream(t.Context(), api.EventsQuery{Index: w.Snapshot().Index() + 1})
	}
	if _, err := read("none"); cluster.CodeOf(err) != cluster.CodeForbidden {
		t.Errorf("token without read access: %v, want CodeForbidden", err)
	}
	dev, err := read("dev")
	if err != nil {
		t.Fatal(err)
	}
	defer dev.Close()
	ops, err := read("ops")
	if err != nil {
		t.Fatal(err)
	}
	defer ops.Close()
	if err := w.Register(context.Background(), newNode(nodeID, "one")); err != nil {
		t.Fatal(err)
	}
	job := cluster.DefaultJob(cluster.JobTypeService)
	job.ID = "web"
	w.apply(&state.RegisterJob{At: 1, Job: &job})
	for stream, want := range map[*api.EventStream]string{dev: api.TopicJob, ops: api.TopicNode} {
		if got, err := stream.Next(); err != nil || len(got.Events) != 1 || got.Events[0].Topic != want {
			t.Errorf("want an event of topic %s, have %+v, %v", want, got, err)
		}
	}
	w.apply(&state.SwapMeta{At: 1, Swaps: acl.DropToken(w.Snapshot(), "of-dev")})
	w.apply(&state.DeregisterJob{At: 1, Namespace: "default", ID: "web"})
	if got, err := dev.Next(); err == nil || !strings.Contains(err.Error(), "ACL token not found") {
		t.Errorf("deleted token: got %+v, %v; want \"ACL token not found\"", got, err)
	}
}

func TestEventsOmitSecrets(t *testing.T) {
	w := newACLTestAPI(t, map[string]string{"hidden-secret": `namespace "*" { policy = "write" }`})
	if _, err := w.Apply(t.Context(), &state.SetMeta{At: 1, Key: "vars/default/db", Value: []byte("{}\nhidden-value")}); err != nil {
		t.Fatal(err)
	}
	got := w.doAs(HostIdentity{Standing: Operator, Name: "root"}, "", "GET", "/v1/event/stream?follow=false&index=1&namespace=*", "")
	body := got.Body.String()
	if strings.Contains(body, "hidden-value") || strings.Contains(body, acl.Digest("hidden-secret")) || strings.Contains(body, "SecretID") {
		t.Errorf("the events contain a secret: %s", body)
	}
	if !strings.Contains(body, `"Key":"db"`) || !strings.Contains(body, `"AccessorID":"of-hidden-secret"`) {
		t.Errorf("events = %s, want the variable's key and the token's accessor", body)
	}
}

// TestSubscriberAheadOfServerWaits resumes on a lagging server and expects no duplicates.
func TestSubscriberAheadOfServerWaits(t *testing.T) {
	w := newTestAPI(t)
	stream, err := w.client.EventStream(t.Context(), api.EventsQuery{Index: w.index + 3, Topics: []string{"Namespace"}})
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Close()
	for i := range 3 {
		w.apply(&state.UpsertNamespace{At: 1, Namespace: &cluster.Namespace{Name: fmt.Sprint("n", i)}})
	}
	if got, err := stream.Next(); err != nil || got.Events[0].Key != "n2" {
		t.Errorf("got %+v, %v; want the event of n2", got, err)
	}
}

// BenchmarkEvents streams allocation events. One operation is one event at one subscriber.
//
// CPU limits the rate: a quarter is the kernel's sockets at both ends, a quarter the JSON encoding,
// which all subscribers share, and 15 % allocation for it.
func BenchmarkEvents(b *testing.B) {
	for _, readers := range []int{0, 1, 10} {
		b.Run(fmt.Sprintf("readers=%d", readers), func(b *testing.B) {
			w := newTestAPI(b)
			alloc := w.populate("web")[0]
			const atOnce = 500
			count := make(chan int, 1024)
			for range readers {
				ctx, cancel := context.WithCancel(b.Context())
				defer cancel()
				body, err := w.client.Stream(ctx, "/v1/event/stream", api.Query{Index: w.Snapshot().Index() + 1, Params: map[string][]string{"topic": {"Allocation"}}})
				if err != nil {
					b.Fatal(err)
				}
				defer body.Close()
				go func() {
					buffer := make([]byte, 1<<20)
					for {
						n, err := body.Read(buffer)
						count <- bytes.Count(buffer[:n], []byte("\n"))
						if err != nil {
							return
						}
					}
				}()
			}
			b.ResetTimer()
			start := time.Now()
			entries := make([]state.Entry, 0, atOnce)
			sent, got := 0, 0
			for sent < b.N {
				entries = entries[:0]
				for range atOnce {
					w.index++
					sent++
					text, err := state.Encode(&state.ReportAllocs{At: int64(w.index), Updates: []cluster.AllocUpdate{{ID: alloc.ID, ClientStatus: cluster.ClientRunning, Passing: 1,
						TaskStates: []cluster.TaskState{{Name: "main", State: cluster.TaskRunning, StartedAt: 6, Events: []cluster.TaskEvent{{Type: cluster.EventStarted, Time: int64(w.index)}}}}}}})
					if err != nil {
						b.Fatal(err)
					}
					entries = append(entries, state.Entry{Index: w.index, Command: text})
				}
				w.store.ApplyBatch(entries)
				for got < (sent-10*atOnce)*readers { // apply backpressure, as a server's log does
					got += <-count
				}
			}
			for got < sent*readers {
				got += <-count
			}
			b.ReportMetric(float64(sent)/time.Since(start).Seconds(), "events/s")
		})
	}
}

// TestEventStreamFailsOver loses servers, also mid-line, and expects each event once.
func TestEventStreamFailsOver(t *testing.T) {
	w := newTestAPI(t)
	first := w.index + 1
	const all = 40
	go func() {
		for i := range all {
			w.apply(&state.UpsertNamespace{At: 1, Namespace: &cluster.Namespace{Name: fmt.Sprint("n", i)}})

		}
	}()
	servers := 0
	ask := func(rw http.ResponseWriter, hr *http.Request) error {
		if servers++; servers%3 == 2 {
			return cluster.Errorf(cluster.CodeUnavailable, "it is not there")
		}
		w.handler.ServeHTTP(&abortingWriter{ResponseWriter: rw, left: 700 + 50*servers}, hr)
		return nil
	}
	front := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, hr *http.Request) {
		if err := StreamEventsWithFailover(rw, hr, ask); err != nil {
			WriteError(rw, err)
		}
	}))
	defer front.Close()
	client, err := api.New(api.Config{Address: front.URL})
	if err != nil {
		t.Fatal(err)
	}
	stream, err := client.EventStream(t.Context(), api.EventsQuery{Index: first, Topics: []string{"Namespace"}})
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Close()
	for i := range all {
		got, err := stream.Next()
		if err != nil || got.Index != first+uint64(i) || got.Events[0].Key != fmt.Sprint("n", i) {
			t.Fatalf("event %d is %+v, %v; want n%d at index %d", i, got, err, i, first+uint64(i))
		}
	}
	if servers < 5 {
		t.Errorf("%d servers were queried, want at least 5", servers)
	}
}

func TestEventStreamEndsWithoutFollow(t *testing.T) {
	for _, word := range []string{"false", "0", "F"} {
		requested := 0
		ask := func(rw http.ResponseWriter, _ *http.Request) error {
			requested++
			_, err := io.WriteString(rw, "{}\n")
			return err
		}
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		err := StreamEventsWithFailover(httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, "GET", "/v1/event/stream?follow="+word, nil), ask)
		if err != nil || requested != 1 || ctx.Err() != nil {
			t.Errorf("follow=%s: %d requests, %v; want 1", word, requested, err)
		}
		cancel()
	}
}

// abortingWriter simulates a connection that is lost after some bytes.
type abortingWriter struct {
	http.ResponseWriter
	left int
}

func (w *abortingWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w *abortingWriter) Write(p []byte) (int, error) {
	if len(p) > w.left {
		w.ResponseWriter.Write(p[:w.left])
		panic(http.ErrAbortHandler)
	}
	w.left -= len(p)
	return w.ResponseWriter.Write(p)
}
