package tasklog

import (
	"context"
	"maps"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestJobSetFollowsJobsThatStartLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start, web := time.Now(), &JobStreamer{Task: "web"}
		set := JobSet{Jobs: []*JobStreamer{{Task: "db"}, web}, Running: func(context.Context) []*JobStreamer {
			if time.Since(start) == 20*time.Second {
				return []*JobStreamer{{Task: "db"}, {Task: "web"}, {Task: "new"}}
			}
			return nil
		}}
		var mu sync.Mutex
		calls := map[string]int{}
		err := set.run(t.Context(), func(_ context.Context, l *JobStreamer) error {
			if l.Task == "web" && l != web {
				t.Error("web has a new streamer, which would print its old logs again")
			}
			if l.Task == "db" {
				<-time.After(time.Minute)
			}
			mu.Lock()
			defer mu.Unlock()
			calls[l.Task]++
			return nil
		})
		if want := map[string]int{"db": 1, "web": 2, "new": 1}; err != nil || !maps.Equal(calls, want) {
			t.Errorf("calls = %v, %v; want %v", calls, err, want)
		}
	})
}
