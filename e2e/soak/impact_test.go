// This file checks the prediction of `cluster node impact` against power cuts of a settled cluster.

package soak

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

const predictionRule = "the predicted impact of a node holds"

// progress returns the part of a total that is done, from 0 to 1.
func progress(done, total int) float64 {
	if done >= total {
		return 1
	}
	return float64(done) / float64(total)
}

// runPredictedCuts runs the power cuts that are due once that part of the test is done.
func (s *soak) runPredictedCuts(done float64) {
	total := *cutsFlag
	if total < 0 {
		total = *faultsFlag / 3
	}
	for s.cuts < int(math.Round(done*float64(total))) {
		lane := &step{soak: s, rng: rand.New(rand.NewPCG(*seedFlag, 1<<32+uint64(s.cuts+s.inconclusive)))}
		s.lossy[s.round], s.wasDisturbed = true, true
		if err := lane.cutAsPredicted(pick(lane.rng, s.hosts...)); err != nil {
			s.fatal(predictionRule, err)
		}
		s.overdueFrom = time.Now().Add(time.Minute)
		s.settle()
	}
}

// containerMap has the directories in /proc of each service's containers, by service and host.
type containerMap map[string]map[string][]string

var allocIDVariable = regexp.MustCompile(`(?:^|\x00)NOMAD_ALLOC_ID=([^\x00]+)`)

// locateContainers finds a container's host by its allocation's directory. The process tree would not
// do, because a container outlives its supervisor.
func (s *soak) locateContainers() containerMap {
	all := containerMap{}
	processes, _ := filepath.Glob("/proc/[0-9]*")
	for name := range s.expected() {
		all[name] = map[string][]string{}
		for _, process := range lists.Filter(processes, func(process string) bool { return isContainer(process, name, false) }) {
			env, _ := os.ReadFile(process + "/environ") // it may have exited
			id := allocIDVariable.FindSubmatch(env)
			if id == nil {
				continue
			}
			for _, h := range s.hosts {
				if _, err := os.Stat(filepath.Join(h.Data(), "alloc", string(id[1]))); err == nil {
					all[name][h.Name] = append(all[name][h.Name], process)
				}
			}
		}
	}
	return all
}

// count returns the number of a service's containers on each host, and in total.
func (m containerMap) count(service string) (byHost map[string]int, total int) {
	byHost = map[string]int{}
	for h, processes := range m[service] {
		byHost[h], total = len(processes), total+len(processes)
	}
	return byHost, total
}

// prediction is the impact of one host, with the cluster as it was then.
type prediction struct {
	api.NodeImpact
	lost     *host
	others   []*host
	services map[string]api.ServiceImpact // those of the applications, by the name in their identity
	before   containerMap
	index    uint64 // of the state, shortly before
}

// cutAsPredicted cuts the power of a host, checks the prediction while it is off, and boots it again.
//
// A batch allocation that starts or ends in the seconds before the failover changes the nodes' scores.
// If a replacement then goes to another node, the cut counts as inconclusive.
func (s *step) cutAsPredicted(lost *host) error {
	var p *prediction
	predict := func() error {
		return s.await("a prediction that lists what runs", func(ctx context.Context) (err error) {
			p, err = s.predict(ctx, lost)
			return err
		})
	}
	err := predict()
	if err == nil && slices.ContainsFunc(p.Services, func(one api.ServiceImpact) bool { return one.Delay > 0 }) {
		// The scheduler delays the replacement of an allocation that is lost often. It counts the old ones.
		s.journal.note("collect garbage, because a delay is predicted")
		err = inOrder(func() error { return s.api().CollectGarbage(s.t.Context()) }, predict)
	}
	if err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(p.services)) {
		one := p.services[name]
		s.journal.note("PREDICTION for %s: %s %s, %d of %d run %v after %v %s", lost.Name, name, one.Outcome, one.RunningAfter, one.Running,
			one.To, one.Delay, one.Reason)
	}
	return s.powerCycle([]*host{lost}, func() error {
		hasHappened := func(ctx context.Context) error {
			return inOrder(func() error { return p.checkServers(ctx) }, func() error { return p.checkCounts(s.locateContainers()) },
				func() error { return s.checkServed(ctx, p) })
		}
		if err := s.await("the predicted outcome", hasHappened); err != nil {
			return err
		}
		timeutil.Sleep(s.t.Context(), 2*time.Second) // for a replacement that was not predicted to start
		after := s.locateContainers()
		if err := errors.Join(p.checkCounts(after), p.checkSurvivors(after)); err != nil {
			return err
		}
		if err := p.checkDestinations(after); err != nil {
			rival, listErr := p.findRival(s.t.Context())
			if rival == "" {
				return errors.Join(err, listErr)
			}
			s.journal.note("inconclusive, because %s started or ended meanwhile: %v", rival, err)
			s.inconclusive++
			return nil
		}
		s.count("predicted power cut", &s.cuts)
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, one := range p.services {
			s.counts["predicted "+string(one.Outcome)]++
		}
		return nil
	})
}

// predict asks a random server, and checks that the prediction starts from what runs.
func (s *step) predict(ctx context.Context, lost *host) (*prediction, error) {
	p := &prediction{lost: lost, others: lists.Filter(s.hosts, func(h *host) bool { return h != lost }), services: map[string]api.ServiceImpact{},
		before: s.locateContainers()}
	client := pick(s.rng, s.servers()...).API()
	_, meta, err := client.Allocations(ctx, api.Query{})
	if err != nil {
		return nil, err
	}
	all, err := client.NodeImpacts(ctx, cluster.ID{}, api.Query{})
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(all, func(one api.NodeImpact) bool { return one.Node == lost.Name })
	if i < 0 || all[i].Ingress == nil {
		return nil, fmt.Errorf("host %s or its ingress is not listed", lost.Name)
	}
	p.NodeImpact, p.index = all[i], meta.Index
	for _, one := range p.Services {
		if name := path.Base(one.Name); p.before[name] != nil {
			p.services[name] = one
		}
	}
	for name := range p.before {
		if byHost, total := p.before.count(name); p.services[name].Running != total || p.services[name].OnNode != byHost[lost.Name] {
			return nil, fmt.Errorf("%s runs on %v, but the prediction for %s is %+v", name, byHost, lost.Name, p.services[name])
		}
	}
	return p, nil
}

func (p *prediction) losesQuorum() bool { return p.Quorum != nil && p.Quorum.Lost }

// checkServers succeeds once the leader has reacted to the loss, or if there is none as predicted.
func (p *prediction) checkServers(ctx context.Context) error {
	client := p.others[0].API()
	if p.losesQuorum() {
		ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
		defer cancel()
		if _, _, err := client.Nodes(ctx, api.Query{}); err == nil {
			return errors.New("there is a leader, although the quorum should be lost")
		}
		return nil
	}
	nodes, _, err := client.Nodes(ctx, api.Query{})
	if err != nil {
		return err
	}
	for _, n := range nodes {
		if n.ID == p.NodeID && n.Status == cluster.NodeStatusReady {
			return fmt.Errorf("node %s is still ready", n.Name)
		}
	}
	evals, _, err := client.Evaluations(ctx, api.Query{})
	if slices.ContainsFunc(evals, func(e *cluster.Evaluation) bool { return e.Status == cluster.EvalPending && e.NodeID == p.NodeID }) {
		return errors.New("an evaluation of the node is pending")
	}
	return err
}

func (p *prediction) checkCounts(after containerMap) (err error) {
	for name, one := range p.services {
		if byHost, total := after.count(name); total != one.RunningAfter {
			err = errors.Join(err, fmt.Errorf("%s runs on %v, want %d containers", name, byHost, one.RunningAfter))
		}
	}
	return err
}

// checkSurvivors requires the very same processes on the other hosts.
func (p *prediction) checkSurvivors(after containerMap) (err error) {
	for name := range p.services {
		for _, h := range p.others {
			if slices.ContainsFunc(p.before[name][h.Name], func(process string) bool { return !slices.Contains(after[name][h.Name], process) }) {
				err = errors.Join(err, fmt.Errorf("a container of %s on %s has not kept running", name, h.Name))
			}
		}
	}
	return err
}

func (p *prediction) checkDestinations(after containerMap) (err error) {
	for name, one := range p.services {
		want, _ := p.before.count(name)
		delete(want, p.lost.Name)
		for _, to := range one.To {
			want[to]++
		}
		if got, _ := after.count(name); !maps.Equal(got, want) {
			err = errors.Join(err, fmt.Errorf("%s runs on %v, want %v", name, got, want))
		}
	}
	return err
}

// findRival returns an allocation of another job whose start or end the prediction can have missed, and
// the failover can have seen; or "".
func (p *prediction) findRival(ctx context.Context) (string, error) {
	allocs, _, err := p.others[0].API().Allocations(ctx, api.Query{})
	isPredicted := func(a api.AllocListStub) bool {
		return slices.ContainsFunc(slices.Collect(maps.Values(p.services)), func(one api.ServiceImpact) bool { return one.JobID == a.JobID })
	}
	first, last := uint64(math.MaxUint64), uint64(0) // the indexes of the replacements
	for _, a := range allocs {
		if isPredicted(a) && a.CreateIndex > p.index {
			first, last = min(first, a.CreateIndex), max(last, a.CreateIndex)
		}
	}
	for _, a := range allocs {
		started := a.CreateIndex > p.index && a.CreateIndex <= last && (!a.ClientStatus.Terminal() || a.ModifyIndex > first)
		ended := a.CreateIndex <= p.index && a.ClientStatus.Terminal() && a.ModifyIndex > p.index
		if !isPredicted(a) && a.NodeID != p.NodeID && (started || ended) {
			return a.Name, nil
		}
	}
	return "", err
}

// checkServed requests each service through the other ingresses. One that stays down for a dependency
// still responds. Only a Compose service calls a plain name, and declares that dependency.
func (s *soak) checkServed(ctx context.Context, p *prediction) error {
	if p.Ingress.Lost {
		return errors.New("the ingress is predicted to be lost, although each host runs it")
	}
	expected := s.expected()
	return onAll(p.others, func(h *host) error {
		for name, one := range p.services {
			got, _, err := s.visitor.request(ctx, h, http.MethodGet, name, "/")
			switch {
			case one.RunningAfter == 0 && (err == nil || one.Outcome != api.OutcomeStaysDown):
				return fmt.Errorf("%s is %s, and its response is %q; want it to stay down", name, one.Outcome, got)
			case one.RunningAfter == 0:
			case err != nil || got != expected[name].identity:
				return errors.Join(err, fmt.Errorf("%s is %s, but %s serves %q", name, one.Outcome, h.Name, got))
			case one.Outcome == api.OutcomeStaysDown && p.services[expected[name].calls].Outcome != api.OutcomeStaysDown:
				return fmt.Errorf("%s is predicted to stay down, but it and its dependency run", name)
			case one.Outcome != api.OutcomeStaysDown && p.services[expected[name].calls].Outcome == api.OutcomeStaysDown:
				return fmt.Errorf("%s is %s, although it depends on %s, which stays down", name, one.Outcome, expected[name].calls)
			}
		}
		return nil
	})
}
