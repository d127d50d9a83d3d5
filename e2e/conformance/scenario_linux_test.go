// This file has the steps that scenarios consist of.

package conformance

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cluster/cluster/e2e/fleet"
)

const (
	waitTimeout = 2 * time.Minute
	// differenceTimeout limits the waits of a check that is expected to fail.
	differenceTimeout = 20 * time.Second
)

// scenario is a namespace, and the server that its pods report to. A step that fails ends the current
// check, or else the scenario.
type scenario struct {
	*testbed
	t         *testing.T
	namespace string
	server    *net.TCPAddr
	timeout   time.Duration
	inCheck   bool
	applied   string // the output of each `kube apply` and `kube delete` so far

	released chan struct{} // closed to send the held responses

	mu        sync.Mutex
	events    []event
	responses []response
}

// event is a report of the probe.
type event struct {
	text string // POD VERSION WHAT
	at   time.Time
}

// response has the statuses for the events that match a pattern. The last one repeats.
type response struct {
	pattern  *regexp.Regexp
	statuses []int
}

// The statuses of responses that are withheld.
const (
	never = -1
	held  = -2 // until scenario.released is closed
)

// mismatch is the panic of a failed step in a check.
type mismatch string

func (b *testbed) newScenario(t *testing.T, namespace string) *scenario {
	listener, err := b.outside.Listen(t.Context(), "tcp", net.JoinHostPort(b.outside.Address().String(), "0"))
	must(t, err)
	s := &scenario{testbed: b, t: t, namespace: namespace, server: listener.Addr().(*net.TCPAddr), timeout: waitTimeout, released: make(chan struct{})}
	server := &http.Server{Handler: s}
	go server.Serve(listener)
	s.cluster("namespace", "apply", namespace)
	s.cluster("image", "push", "-file", b.archive, "box:1")
	t.Cleanup(func() {
		defer server.Close()
		ctx := context.Background()
		if t.Failed() {
			pods, _ := b.a.CLI(ctx, "kube", "get", "-n", namespace)
			t.Logf("objects:\n%s\nevents: %q\noutput of apply:\n%s", pods, s.reported(`.* (start|stop|run)`), s.applied)
		}
		_, _ = b.a.CLI(ctx, "kube", "delete", "-n", namespace, "-p", "checks", "--yes") // frees the CPUs; fails if nothing is left
	})
	return s
}

func (s *scenario) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	text, status := r.FormValue("pod")+" "+r.FormValue("version")+" "+r.FormValue("what"), 0
	s.mu.Lock()
	s.events = append(s.events, event{text, time.Now()})
	if i := slices.IndexFunc(s.responses, func(r response) bool { return r.pattern.MatchString(text) }); i >= 0 {
		statuses := &s.responses[i].statuses
		if status = (*statuses)[0]; len(*statuses) > 1 {
			*statuses = (*statuses)[1:]
		}
	}
	s.mu.Unlock()
	switch status {
	case never:
		<-r.Context().Done()
	case held:
		<-s.released
	}
	fmt.Fprintln(w, status)
}

// whole compiles a pattern that must match a whole text. All patterns of steps do.
func whole(pattern string) *regexp.Regexp { return regexp.MustCompile(`^(?:` + pattern + `)$`) }

// respond sets the statuses for the next events that match. It overrides earlier calls. The default is 0.
func (s *scenario) respond(pattern string, statuses ...int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.responses = slices.Insert(s.responses, 0, response{whole(pattern), statuses})
}

func (s *scenario) matching(pattern string) []event {
	s.mu.Lock()
	defer s.mu.Unlock()
	expression := whole(pattern)
	return slices.DeleteFunc(slices.Clone(s.events), func(e event) bool { return !expression.MatchString(e.text) })
}

// reported returns the events that match, in order and separated by commas.
func (s *scenario) reported(pattern string) string {
	var texts []string
	for _, e := range s.matching(pattern) {
		texts = append(texts, e.text)
	}
	return strings.Join(texts, ",")
}

// check runs steps that pass on Kubernetes, and compares the result with that of the check's entries.
func (s *scenario) check(name string, steps func()) {
	s.t.Helper()
	entries := s.entries[name]
	if _, repeated := s.checked.LoadOrStore(name, true); repeated || len(entries) == 0 {
		s.t.Fatalf("the check %s is repeated, or has no entry", name)
	}
	if entries[0].result == differs {
		s.timeout = differenceTimeout
	}
	failure := s.attempt(steps)
	s.timeout = waitTimeout
	for _, e := range entries {
		switch {
		case e.result == same && failure != "":
			s.t.Errorf("%s: %q differs from Kubernetes: %s", name, e.name, failure)
		case e.result == differs && failure == "":
			s.t.Errorf("%s: %q now behaves the same: update testdata/entries.tsv and the manual", name, e.name)
		case e.result == differs && !strings.Contains(strings.Join(strings.Fields(s.applied), " "), e.message):
			s.t.Errorf("%s: %q differs, but apply does not print %q: %s", name, e.name, e.message, failure)
		case e.result == differs:
			s.t.Logf("%s differs as expected: %s", name, failure)
		}
	}
}

func (s *scenario) attempt(steps func()) (failure mismatch) {
	s.inCheck = true
	defer func() {
		s.inCheck = false
		switch r := recover().(type) {
		case nil:
		case mismatch:
			failure = r
		default:
			panic(r)
		}
	}()
	steps()
	return ""
}

func (s *scenario) must(err error) {
	s.t.Helper()
	if err != nil && s.inCheck {
		panic(mismatch(err.Error()))
	}
	must(s.t, err)
}

func match(what, got, pattern string) error {
	if !whole(pattern).MatchString(got) {
		return fmt.Errorf("%s: got %q, want %q", what, got, pattern)
	}
	return nil
}

// expect compares a value with a pattern.
func (s *scenario) expect(what string, got any, pattern string) {
	s.t.Helper()
	s.must(match(what, fmt.Sprint(got), pattern))
}

// await waits until get returns a text that matches the pattern.
func (s *scenario) await(what, pattern string, get func() string) {
	s.t.Helper()
	s.must(fleet.Wait(s.t.Context(), s.timeout, what, func(context.Context) error { return match("last result", get(), pattern) }))
}

// awaitEvents waits until at least count events match.
func (s *scenario) awaitEvents(pattern string, count int) {
	s.t.Helper()
	s.await("the events "+pattern, strconv.Itoa(count), func() string { return strconv.Itoa(min(len(s.matching(pattern)), count)) })
}

// awaitProbes waits for five more events that match. That is the time in which something must not happen.
func (s *scenario) awaitProbes(pattern string) {
	s.t.Helper()
	s.awaitEvents(pattern, len(s.matching(pattern))+5)
}

// updateWithSlowStop applies a manifest, and expects that no pod of version v2 starts while a pod that matches
// the pattern is shutting down. clock is as for awaitProbes. A scenario can call it once.
func (s *scenario) updateWithSlowStop(pods, clock, manifest string) {
	s.t.Helper()
	s.respond(pods+" v1 stop", held)
	func() {
		defer close(s.released)
		s.submit(manifest)
		s.awaitEvents(pods+" v1 stop", 1)
		s.awaitProbes(clock)
		s.expect("starts during a shutdown", s.reported(pods+" v2 start"), "")
	}()
	s.apply(manifest)
}

// run runs a command in the scenario's namespace, and returns all its output.
func (s *scenario) run(input string, args ...string) (string, error) {
	cmd := s.a.Program(s.t.Context(), args...)
	cmd.Env, cmd.Stdin = append(cmd.Env, "CLUSTER_NAMESPACE="+s.namespace), strings.NewReader(input)
	stdout, stderr, err := s.a.Run(s.t.Context(), cmd)
	output := strings.TrimSpace(stdout + stderr)
	if err != nil {
		err = fmt.Errorf("cluster %s: %w: %s", strings.Join(args, " "), err, output)
	}
	return output, err
}

func (s *scenario) cluster(args ...string) string {
	s.t.Helper()
	output, err := s.run("", args...)
	s.must(err)
	return output
}

// tryApply replaces SERVER in the manifests with the URL of the scenario's server.
func (s *scenario) tryApply(wait bool, manifests ...string) error {
	input := strings.ReplaceAll(strings.Join(manifests, ""), "SERVER", "'http://"+s.server.String()+"'")
	output, err := s.run(input, "kube", "apply", "-p", "checks", "-f", "-", "--yes", "--timeout", s.timeout.String(), fmt.Sprint("--wait=", wait))
	s.applied += output + "\n"
	return err
}

// apply applies manifests, and waits until their pods are ready or complete.
func (s *scenario) apply(manifests ...string) {
	s.t.Helper()
	s.must(s.tryApply(true, manifests...))
}

// submit applies manifests without waiting.
func (s *scenario) submit(manifests ...string) {
	s.t.Helper()
	s.must(s.tryApply(false, manifests...))
}

// fails applies manifests, and expects an error that contains a match of the pattern.
func (s *scenario) fails(pattern string, manifests ...string) {
	s.t.Helper()
	err := s.tryApply(true, manifests...)
	if err == nil {
		s.must(errors.New("apply succeeds"))
	}
	s.expect("the error of apply", err, `(?s).*(`+pattern+`).*`)
}

func (s *scenario) delete(objects ...string) {
	s.t.Helper()
	s.applied += s.cluster(append([]string{"kube", "delete", "--yes"}, objects...)...) + "\n"
}

// exec returns the output of a script, or else the error. target is a pod, optionally with -c CONTAINER.
func (s *scenario) exec(target, script string) string {
	output, err := s.run("", slices.Concat([]string{"kube", "exec"}, strings.Fields(target), []string{"--", "sh", "-ec", script})...)
	if err != nil {
		return err.Error()
	}
	return output
}

func (s *scenario) prints(target, script, pattern string) {
	s.t.Helper()
	s.expect(script, s.exec(target, script), pattern)
}

func (s *scenario) awaitOutput(target, script, pattern string) {
	s.t.Helper()
	s.await(script, pattern, func() string { return s.exec(target, script) })
}

// pods returns a workload's pods as NAME READY STATUS RESTARTS NODE, sorted and separated by commas.
func (s *scenario) pods(name string) string {
	s.t.Helper()
	var rows []string
	for line := range strings.Lines(s.cluster("kube", "get", "pods", "--no-headers", "-l", "app="+name)) {
		if columns := strings.Fields(line); strings.HasPrefix(line, name) {
			rows = append(rows, strings.Join(append(columns[:4:4], columns[len(columns)-2]), " "))
		}
	}
	slices.Sort(rows)
	return strings.Join(rows, ",")
}

func (s *scenario) awaitPods(name, pattern string) {
	s.t.Helper()
	s.await("the pods of "+name, pattern, func() string { return s.pods(name) })
}

// readyPods returns the pattern for count ready pods that have not restarted.
func readyPods(count int) string { return fmt.Sprintf(`(\S+ 1/1 Running 0 \w,?){%d}`, count) }
