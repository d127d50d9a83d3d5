package work

import (
	"net"
	"net/http"
	"net/http/httptest"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
)

func TestGracePeriodCoversHooksAndShutdown(t *testing.T) {
	const second = time.Second
	for name, c := range map[string]struct {
		grace, hook, limit time.Duration
		interrupt          string // what happens 20 s into the stop
		signal, kill       time.Duration
	}{
		"beyond the default limit": {grace: 90 * second, kill: 90 * second},
		"configured limit":         {grace: 90 * second, limit: 40 * second, kill: 40 * second},
		"with a hook":              {grace: 90 * second, hook: 60 * second, signal: 60 * second, kill: 90 * second},
		"the hook overruns":        {grace: 90 * second, hook: time.Hour, signal: 90 * second, kill: 92 * second},
		"kill_timeout":             {hook: time.Hour, signal: 5 * second, kill: 10 * second},
		"agent restart":            {grace: 90 * second, hook: time.Hour, interrupt: "restart", signal: 90 * second, kill: 92 * second},
		"fenced in a hook":         {grace: time.Hour, hook: time.Hour, interrupt: "fence", signal: 20 * second, kill: 20 * second},
		"fenced after the signal":  {grace: time.Hour, interrupt: "fence", kill: 20 * second},
		"the node leaves":          {grace: time.Hour, interrupt: "leave", kill: 50 * second},
	} {
		synctest.Test(t, func(t *testing.T) {
			w, fence := newTestEnv(t), &fakeFence{registered: map[cluster.ID]FenceSpec{}}
			w.scripts["web"] = func(int) taskScript { return taskScript{ignoresSignals: true} }
			configure := func(config *Config) { config.MaxGracePeriod, config.Fence = c.limit, fence }
			n := w.start(0, configure)
			defer func() { n.stop() }()
			a := w.putAlloc(testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) {
				fencedJob(j)
				task := &j.TaskGroups[0].Tasks[0]
				if task.GracePeriod = c.grace; c.hook > 0 {
					task.PreStop = []cluster.TaskHook{{Sleep: c.hook}}
				}
			}, "web"), nil)
			sleep(10 * second)
			w.putAlloc(a, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
			signal, kill := time.Duration(-1), time.Duration(0)
			for sleep(0); kill < 3*time.Minute; kill += second {
				if signal < 0 && len(w.sentSignals()) > 0 {
					signal = kill
				}
				if len(w.running()) == 0 {
					break
				}
				switch {
				case kill != 20*second:
				case c.interrupt == "restart":
					n.stop()
					n = w.start(0, configure)
				case c.interrupt == "fence":
					fence.expire(a.ID)
				case c.interrupt == "leave":
					n.node.StopTasksOnExit()
					n.cancel()
				}
				sleep(second)
			}
			if (signal-c.signal).Abs() > second || (kill-c.kill).Abs() > second {
				t.Errorf("%s: signaled after %s and killed after %s, want %s and %s", name, signal, kill, c.signal, c.kill)
			}
		})
	}
}

func TestHTTPHooksReachTheTask(t *testing.T) {
	requests := make(chan string, 2)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requests <- r.URL.RequestURI()
		w.WriteHeader(http.StatusInternalServerError)
	}))
	defer server.Close()
	origin := "http://:" + strconv.Itoa(server.Listener.Addr().(*net.TCPAddr).Port)
	w := newTestEnv(t)
	defer w.start(0).stop()
	a := w.putAlloc(testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) {
		task := &j.TaskGroups[0].Tasks[0]
		task.PostStart = []cluster.TaskHook{{HTTPGet: origin + "/warm"}}
		task.PreStop = []cluster.TaskHook{{HTTPGet: origin + "/drain?task=${NOMAD_TASK_NAME}"}}
	}, "web"), nil)
	waitFor(t, "the task runs", func() bool { return w.alloc(a.ID).TasksReady() })
	w.putAlloc(a, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
	waitFor(t, "the task has stopped", func() bool { return len(w.running()) == 0 })
	if len(requests) != 2 {
		t.Fatalf("got %d requests, want 2", len(requests))
	}
	if first, second := <-requests, <-requests; first != "/warm" || second != "/drain?task=web" {
		t.Errorf("the requests are %s and %s", first, second)
	}
}
