package cluster

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"
)

// TestEventCauses diagnoses a task from one event: by its code, whatever the message, and by the
// message alone, as stored events and version 0.2.0 have it.
func TestEventCauses(t *testing.T) {
	now := time.Unix(1000, 0)
	for _, c := range []struct {
		kind    EventType
		message string
		want    CauseCode
	}{
		// The wording of version 0.2.0.
		{EventSetupFailure, `fetch artifact http://example.test/a: 404`, CauseFileMissing},
		{EventDriverFailure, `start task "app": pull image "a": no such host`, CauseImageMissing},
		{EventDriverFailure, `start task "app": look for image "a": EOF`, CauseImageMissing},
		{EventDriverFailure, `take image "a" from the nodes that keep it: EOF`, CauseImageMissing},
		{EventDriverFailure, `"A" is not the name of an image: must be lowercase`, CauseImageMissing},
		{EventDriverFailure, `Bind for 0.0.0.0:80 failed: port is already allocated`, CausePortTaken},
		{EventSetupFailure, `open host volume "data": permission denied`, CauseVolumeMissing},
		{EventDriverFailure, `start task "app": no such file`, CauseStartFailed},
		{EventDriver, `waiting: variable a is missing: cluster var put a b=…; `, CauseWaitsForVariable},
		{EventDriver, `waiting for service "db"`, CauseWaitsForOther},
		{EventDriver, `It waits for allocation a0020000 to end`, CauseWaitsForOther},
		{EventDriver, "open volume \"data\": it waits for a backup: `cluster volume restore` goes on", CauseVolumeMissing},
		{EventRestartSignaled, `Check "up" of service "web" does not pass`, CauseCheckFailing},
		{EventHookMessage, `It does not pass the HEALTHCHECK of its image`, CauseCheckFailing},
		// The current wording, whose code a leader of version 0.2.0 has dropped.
		{EventDriverFailure, `invalid image name "A": must be lowercase`, CauseImageMissing},
		{EventDriver, `open volume "data": ` + VolumeAwaitsRestore, CauseVolumeMissing},
	} {
		for _, details := range []EventDetails{{Message: c.message}, {Message: "waiting: fetch artifact", Cause: c.want}} {
			task := TaskState{Name: "app", State: TaskPending, Events: []TaskEvent{{Time: now.UnixNano(), Type: c.kind, Details: &details}}}
			if c.kind == EventHookMessage {
				task.State = TaskRunning
			}
			got := task.cause(now)
			if got == nil || got.Code != c.want || got.awaitsRestore != (c.kind == EventDriver && c.want == CauseVolumeMissing) {
				t.Errorf("%s event with %+v: got %+v, want %s", c.kind, details, got, c.want)
			}
		}
	}
}

func TestEventCauseInJSON(t *testing.T) {
	for code, want := range map[CauseCode]int{"": 0, CauseImageMissing: 1} {
		task := TaskState{Events: []TaskEvent{{Type: EventDriverFailure, Details: &EventDetails{Cause: code}}}}
		text, err := json.Marshal(task.View())
		if err != nil || strings.Count(string(text), `"Cause":"`+string(code)+`"`) != want {
			t.Errorf("cause %q: %s, %v; want the cause %d times", code, text, err, want)
		}
	}
}

// The keys are spelled out, because releases up to 0.3.0 have stored them and parse them.
func TestReleasedPlacementKeys(t *testing.T) {
	onNode := func(state Unavailability) PlacementReason {
		return PlacementReason{Code: PlacementVolumeElsewhere, Volume: "v", Node: "a", NodeState: state}
	}
	for key, want := range map[string]PlacementReason{
		`${meta.rack} = 1`:       {Code: PlacementConstraint, Attribute: "${meta.rack}", Detail: "${meta.rack} = 1"},
		`${a} distinct_property`: {Code: PlacementDistinctProperty, Attribute: "${a}", Detail: "${a} distinct_property"},
		`distinct_hosts`:         {Code: PlacementDistinctHosts},
		`missing drivers`:        {Code: PlacementDriverMissing},

		`option os of task "t": a; b; fix`: {Code: PlacementOption, Option: "os", Task: "t", Detail: "a; b", Remedy: "fix"},
		`option user "root"; fix`:          {Code: PlacementHostAccess, Detail: `option user "root"`, Remedy: "fix"},

		`gives instances no network of their own`: {Code: PlacementNoBridge},
		`missing host network "lan"`:              {Code: PlacementNoHostNetwork, Network: "lan"},
		`missing host IP ::1`:                     {Code: PlacementNoHostIP, Address: "::1"},

		`missing host volume "v[0]"`:                                {Code: PlacementVolumeMissing, Volume: "v[0]"},
		`missing host volume "v", which held data before`:           {Code: PlacementVolumeDeleted, Volume: "v"},
		`host volume "v" is not made yet: create it again to go on`: {Code: PlacementVolumePending, Volume: "v"},
		`one instance at a time may have host volume "v"`:           {Code: PlacementVolumeInUse, Volume: "v"},
		`one instance at a time may have host volume "v": x has it`: {Code: PlacementVolumeInUse, Volume: "v", Holder: "x"},

		`host volume "v" is on node a`:                          onNode(""),
		`host volume "v" is on node a, which is down`:           onNode(NodeStatusDown),
		`host volume "v" is on node a, which is being drained`:  onNode(UnavailableDraining),
		`host volume "v" is on node a, which takes nothing new`: onNode(UnavailableIneligible),
		`host volume "v" is on node a, which is gone`:           onNode(UnavailableRemoved),
		`host volume "v" is on node a, which is unreachable`:    onNode(UnavailableUnreachable),

		`host volume "v" that the instance used before is on node a, which no longer offers it`: {
			Code: PlacementVolumeClaimed, Volume: "v", Node: "a", NodeState: UnavailableVolumeGone},
		`host volume "v" is on other nodes`: {Code: PlacementOther, Detail: `host volume "v" is on other nodes`},
		`missing host volume "v`:            {Code: PlacementOther, Detail: `missing host volume "v`},
	} {
		if got := decodeFilterKey(key); got != want {
			t.Errorf("%s: reason = %+v, want %+v", key, got, want)
		}
		if got := want.Key(); got != key {
			t.Errorf("key = %s, want %s", got, key)
		}
	}
}

func TestReleasedDimensionKeys(t *testing.T) {
	const port, holder = "network: reserved port collision http=80", `job "web" on node a (allocation 1)`
	m := AllocMetric{
		DimensionExhausted: map[string]int{"cpu": 1, "network: no free dynamic port": 2, port: 3},
		PortHolders:        map[string]string{port: holder},
	}
	want := []Rejection{
		{PlacementReason{Code: PlacementExhausted, Detail: "cpu"}, 1},
		{PlacementReason{Code: PlacementNoDynamicPort}, 2},
		{PlacementReason{Code: PlacementPortInUse, Port: 80, PortLabel: "http", Holder: holder, HolderJob: "web"}, 3},
	}
	if got := m.Exhausted(); !slices.Equal(got, want) {
		t.Errorf("reasons = %+v, want %+v", got, want)
	}
}

func TestErrorReasonCrossesHTTP(t *testing.T) {
	for released, want := range map[string]ErrorReason{
		"Enforcing job modify index 0: job already exists":         ErrorJobModified,
		"read x: it is encrypted, and needs the age identity of y": ErrorIdentityRequired,
		`resolve image "x": not found`:                             ErrorImageUnresolved,
		`task "t" has no memory limit (memory_hard_limit = -1)`:    ErrorUnlimitedMemory,
		"invalid acl token":  ErrorMalformedToken,
		"404 page not found": ErrorUnknownRoute,
		"node not found":     "",
	} {
		header := map[string][]string{}
		if got := ResponseReason(header, released); got != want {
			t.Errorf("reason of %q = %q, want %q", released, got, want)
		}
		SetErrorHeaders(header, Errorf(CodeInvalid, "wrapped: %w", want.Errorf(CodeInvalid, "reworded")))
		if got := ResponseReason(header, "reworded"); got != want {
			t.Errorf("reason in the header = %q, want %q", got, want)
		}
	}
}

func TestTransitionSurvivesJSON(t *testing.T) {
	want := DesiredTransition{NoShutdownDelay: true}
	text, err := json.Marshal(&Allocation{Job: &Job{ID: "web"}, Rare: &AllocationExtra{DesiredTransition: want}})
	if err != nil {
		t.Fatal(err)
	}
	var a Allocation
	if err := json.Unmarshal(text, &a); err != nil {
		t.Fatal(err)
	}
	if got := a.Transition(); got != want {
		t.Errorf("transition = %+v, want %+v", got, want)
	}
}
