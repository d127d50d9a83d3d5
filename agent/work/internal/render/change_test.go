package render

import (
	"reflect"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

func TestActionsForCombinesChangeModes(t *testing.T) {
	script := &cluster.ChangeScript{Command: "reload"}
	hangUp := &File{onChange: changePolicy{mode: "signal", signal: "SIGHUP", splay: time.Second}}
	reload := &File{onChange: changePolicy{mode: "script", script: script}}
	restart := &File{onChange: changePolicy{mode: "restart"}}
	noop := &File{onChange: changePolicy{mode: "noop", splay: time.Hour}}
	for name, test := range map[string]struct {
		files []*File
		want  Actions
	}{
		"noop adds no splay": {[]*File{noop, restart}, Actions{Restart: true}},
		"each signal once":   {[]*File{hangUp, hangUp}, Actions{Signals: []string{"SIGHUP"}, Splay: time.Second}},
		"each script once":   {[]*File{reload, reload}, Actions{Scripts: []*cluster.ChangeScript{script}}},
	} {
		if got := ActionsFor(test.files); !reflect.DeepEqual(got, test.want) {
			t.Errorf("%s: actions = %+v, want %+v", name, got, test.want)
		}
	}
}
