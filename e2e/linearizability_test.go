package e2e

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/e2e/fleet"
	"github.com/cluster/cluster/server/api"
)

// The operations that clients perform on a job.
const (
	readJob  = "read"
	writeJob = "write"
	stopJob  = "stop"
)

// jobInput is a request. Every write has a unique value.
type jobInput struct {
	verb  string
	job   string
	value int
	check *uint64 // check index of a write, or nil for an unconditional one
}

// jobOutput is a response.
type jobOutput struct {
	unknown bool // a write or stop may or may not have been applied
	refused bool // the check index of a write did not match
	value   int  // result of a read; 0 if the job does not exist
	stopped bool // result of a read
	index   uint64
}

// jobState is the model's state of a job. After a write without a response, the next read reveals
// the index.
type jobState struct {
	value   int // 0 if the job does not exist
	stopped bool
	index   uint64 // 0 if unknown
	floor   uint64 // lower bound of the index
}

// observeIndex reports whether the job can have that index, and returns the state with it.
func (s jobState) observeIndex(index uint64) (bool, jobState) {
	possible := s.index == index || s.index == 0 && index >= s.floor
	s.index, s.floor = index, index
	return possible, s
}

// step is the sequential specification of one job.
func (s jobState) step(in jobInput, out jobOutput) (bool, jobState) {
	switch in.verb {
	case readJob:
		if out.value != s.value || out.stopped != s.stopped {
			return false, s
		}
		if s.value == 0 {
			return true, s
		}
		return s.observeIndex(out.index)
	case stopJob:
		if s.value == 0 {
			return true, s
		}
		s.stopped, s.index = true, 0
		return true, s
	}
	return s.stepWrite(in, out)
}

func (s jobState) stepWrite(in jobInput, out jobOutput) (bool, jobState) {
	matches := in.check == nil || s.value == 0 && *in.check == 0 ||
		s.value != 0 && (s.index == *in.check || s.index == 0 && *in.check >= s.floor)
	switch {
	case out.refused:
		return in.check != nil && (!matches || s.index == 0 && s.value != 0), s
	case !matches:
		return out.unknown, s
	case out.unknown:
		return true, jobState{value: in.value, floor: s.floor + 1}
	case out.index <= s.floor:
		return false, s
	}
	return true, jobState{value: in.value, index: out.index, floor: out.index}
}

// jobModel checks each job independently.
var jobModel = porcupine.Model{
	Partition: func(all []porcupine.Operation) [][]porcupine.Operation {
		byJob := map[string][]porcupine.Operation{}
		for _, op := range all {
			job := op.Input.(jobInput).job
			byJob[job] = append(byJob[job], op)
		}
		var parts [][]porcupine.Operation
		for _, part := range byJob {
			parts = append(parts, part)
		}
		return parts
	},
	Init: func() any { return jobState{} },
	Step: func(state, in, out any) (bool, any) { return state.(jobState).step(in.(jobInput), out.(jobOutput)) },
	DescribeOperation: func(in, out any) string {
		i, o := in.(jobInput), out.(jobOutput)
		check := ""
		if i.check != nil {
			check = fmt.Sprintf(" if %d", *i.check)
		}
		return fmt.Sprintf("%s %s %d%s → %+v", i.verb, i.job, i.value, check, o)
	},
	DescribeState: func(state any) string { return fmt.Sprintf("%+v", state) },
}

// history records clients' requests and responses, through any of the nodes.
//
//	h := newHistory(nodes, seed)
//	stop := h.record(ctx, 6) // start six clients
//	… faults …
//	stop()
//	h.check(t) // the cluster need not have recovered
type history struct {
	nodes []*fleet.Node
	seed  uint64
	start time.Time

	mu       sync.Mutex
	values   int
	ops      []porcupine.Operation
	answered int // requests that got a response
}

// jobLifetime is how long clients use one job. It limits the checker's search after requests
// without a response.
const jobLifetime = 3 * time.Second

func newHistory(nodes []*fleet.Node, seed uint64) *history {
	return &history{nodes: nodes, seed: seed, start: time.Now()}
}

// record runs the given number of clients. The returned function stops them and waits for them.
func (h *history) record(ctx context.Context, clients int) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var working sync.WaitGroup
	for id := range clients {
		working.Go(func() {
			rng := rand.New(rand.NewPCG(h.seed, uint64(id)))
			for ctx.Err() == nil {
				if !h.request(id, rng) {
					<-time.After(100 * time.Millisecond)
				}
				<-time.After(time.Duration(rng.IntN(20)) * time.Millisecond)
			}
		})
	}
	return func() { cancel(); working.Wait() }
}

// request performs and records one request. It reports whether there was a response.
func (h *history) request(id int, rng *rand.Rand) bool {
	client := h.nodes[rng.IntN(len(h.nodes))].API()
	in := h.chooseRequest(client, rng)
	if in == nil {
		return false
	}
	called := time.Since(h.start).Nanoseconds()
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	out, err := perform(ctx, client, *in)
	returned := time.Since(h.start).Nanoseconds()
	switch {
	case err != nil && (in.verb == readJob || isDialError(err)):
		return false // no effect and no information
	case err != nil:
		out, returned = jobOutput{unknown: true}, math.MaxInt64
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ops = append(h.ops, porcupine.Operation{ClientId: id, Input: *in, Output: out, Call: called, Return: returned})
	if err == nil {
		h.answered++
	}
	return err == nil
}

// chooseRequest picks a random request. It returns nil if the request needs an index that could not
// be read.
func (h *history) chooseRequest(client *api.Client, rng *rand.Rand) *jobInput {
	in := &jobInput{verb: readJob, job: fmt.Sprintf("linear-%d-%d", time.Since(h.start)/jobLifetime, rng.IntN(2))}
	switch n := rng.IntN(10); {
	case n < 5:
		return in
	case n == 5:
		in.verb = stopJob
		return in
	case n < 8: // a conditional write, with an index from a possibly stale read
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		index := uint64(0)
		switch job, _, err := client.Job(ctx, in.job, api.Query{Stale: true}); {
		case err == nil:
			index = job.JobModifyIndex
		case cluster.CodeOf(err) != cluster.CodeNotFound:
			return nil
		}
		in.check = &index
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.values++
	in.verb, in.value = writeJob, h.values
	return in
}

// isDialError reports whether the request failed to connect, and so cannot have reached an agent.
func isDialError(err error) bool {
	wrong, ok := errors.AsType[*net.OpError](err)
	return ok && wrong.Op == "dial"
}

// perform sends a request. An error means that its outcome is unknown.
func perform(ctx context.Context, client *api.Client, in jobInput) (jobOutput, error) {
	switch in.verb {
	case readJob:
		job, _, err := client.Job(ctx, in.job, api.Query{})
		if cluster.CodeOf(err) == cluster.CodeNotFound && err != nil {
			return jobOutput{}, nil
		}
		if err != nil {
			return jobOutput{}, err
		}
		value, err := strconv.Atoi(job.Meta["value"])
		return jobOutput{value: value, stopped: job.Stop, index: job.JobModifyIndex}, err
	case stopJob:
		_, err := client.DeregisterJob(ctx, in.job, false, api.Query{})
		if err != nil && cluster.CodeOf(err) == cluster.CodeNotFound {
			err = nil // there is nothing to stop
		}
		return jobOutput{}, err
	}
	task := map[string]any{"Name": "none", "Driver": "raw_exec", "Config": map[string]any{"command": "true"}}
	request := map[string]any{"Job": map[string]any{
		"ID": in.job, "Meta": map[string]any{"value": strconv.Itoa(in.value)},
		"TaskGroups": []any{map[string]any{"Name": "none", "Count": 0, "Tasks": []any{task}}},
	}}
	if in.check != nil {
		request["EnforceIndex"], request["JobModifyIndex"] = true, *in.check
	}
	var out api.JobRegisterResponse
	_, err := client.Put(ctx, "/v1/jobs", api.Query{}, request, &out)
	if code := cluster.CodeOf(err); err != nil && in.check != nil && (code == cluster.CodeConflict || code == cluster.CodeRejected) {
		return jobOutput{refused: true}, nil
	}
	return jobOutput{index: out.JobModifyIndex}, err
}

// check fails the test unless the history is linearizable. A violation is visualized in a file.
func (h *history) check(t *testing.T) {
	t.Helper()
	h.mu.Lock()
	defer h.mu.Unlock()
	t.Logf("%d requests, %d of them answered, seed %d", len(h.ops), h.answered, h.seed)
	result, info := porcupine.CheckOperationsVerbose(jobModel, h.ops, time.Minute)
	switch result {
	case porcupine.Unknown:
		t.Error("the linearizability check timed out after a minute")
	case porcupine.Illegal:
		file := filepath.Join(os.TempDir(), "history-"+strconv.FormatUint(h.seed, 10)+".html")
		t.Errorf("the history is not linearizable; see %s, %v\n%s", file, porcupine.VisualizePath(jobModel, info, file), h.describeViolation(info))
	}
}

// describeViolation lists, for each job that is not linearizable, the end of the longest valid
// order and the responses that follow it.
func (h *history) describeViolation(info porcupine.LinearizationInfo) string {
	total := map[string]int{}
	for _, op := range h.ops {
		total[op.Input.(jobInput).job]++
	}
	text := new(strings.Builder)
	for _, orders := range info.PartialLinearizationsOperations() {
		longest := slices.MaxFunc(orders, func(a, b []porcupine.Operation) int { return len(a) - len(b) })
		if len(longest) == 0 || len(longest) == total[longest[0].Input.(jobInput).job] {
			continue
		}
		explained := map[porcupine.Operation]bool{}
		for _, op := range longest {
			explained[op] = true
		}
		var rest []porcupine.Operation
		for _, op := range h.ops {
			if op.Input.(jobInput).job == longest[0].Input.(jobInput).job && !explained[op] {
				rest = append(rest, op)
			}
		}
		slices.SortFunc(rest, func(a, b porcupine.Operation) int { return cmp.Compare(a.Return, b.Return) })
		for i, part := range [][]porcupine.Operation{longest[max(0, len(longest)-8):], rest[:min(len(rest), 8)]} {
			fmt.Fprintln(text, []string{"this fits:", "and this does not follow:"}[i])
			for _, op := range part {
				fmt.Fprintf(text, "  %11v to %11v, client %d: %s\n", time.Duration(op.Call).Round(time.Microsecond), time.Duration(op.Return).Round(time.Microsecond), op.ClientId, jobModel.DescribeOperation(op.Input, op.Output))
			}
		}
	}
	return text.String()
}
