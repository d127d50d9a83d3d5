package cluster

import (
	"encoding/json"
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
			t.Errorf("cause %q: %s, %v", code, text, err)
		}
	}
}
