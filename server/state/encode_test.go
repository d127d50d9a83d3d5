package state

import (
	"bytes"
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

// sampleCommands returns one command of each kind with every field set.
func sampleCommands(t testing.TB) []Command {
	job := testJob("web")
	eval := testEval(1, job)
	fillNonZero(t, reflect.ValueOf(eval).Elem())
	eval.Status = cluster.EvalPending
	fillNonZero(t, reflect.ValueOf(job).Elem())
	var node cluster.Node
	var event cluster.NodeEvent
	var deployment cluster.Deployment
	var plan cluster.Plan
	var update cluster.AllocUpdate
	var launches cluster.Launches
	var scaled cluster.ScalingEvent
	var volume cluster.Volume
	for _, v := range []any{&node, &event, &deployment, &plan, &update, &launches, &scaled, &volume} {
		fillNonZero(t, reflect.ValueOf(v).Elem())
	}
	local := volume
	dropManagedFields(&local)
	update.ClientStatus, update.Health = cluster.ClientFailed, cluster.HealthUnhealthy
	for i := range update.TaskStates {
		update.TaskStates[i].State = cluster.TaskDead
		events := update.TaskStates[i].Events // an event has a signal or a cause, never both
		events[0].Details.Cause = ""
		events[1].Details.Signal, events[1].Details.Cause = 0, cluster.CauseImageMissing
	}
	for i := range plan.Places {
		plan.Places[i].Needs = cluster.Capacity{} // derived from the group
	}
	evals := []cluster.Evaluation{*eval, *eval}
	return []Command{
		&RegisterJob{At: 5e18, RequestID: "r", Job: job, Eval: eval, EnforceIndex: true, JobModifyIndex: 9, Source: &Submission{
			Source: "job {}", Format: "hcl2", VariableFlags: map[string]string{"a": "b"}, Variables: "c = 1"}},
		&RegisterJob{Job: job},
		&DeregisterJob{At: 2, RequestID: "r", Namespace: "default", ID: "web", Purge: true, Eval: eval},
		&DeregisterJob{At: 2, Namespace: "default", ID: "web", JobModifyIndex: 7},
		&UpsertEvals{At: 3, Evals: evals},
		&CommitPlan{At: 4, Seed: [16]byte{1, 2}, Plan: plan},
		&CommitPlan{At: 4, Seed: [16]byte{1, 2}, Plan: cluster.Plan{JobID: "web", Places: []cluster.Placement{{NodeID: id(1), TaskGroup: "web"}}}},
		&CommitPlan{At: 4, Seed: [16]byte{1, 2}, Plan: cluster.Plan{JobID: "web", Places: []cluster.Placement{{NodeID: id(1), TaskGroup: "web", Grants: grants}}}},
		&CommitPlan{At: 4, Seed: [16]byte{1, 2}, Plan: cluster.Plan{JobID: "web", Places: []cluster.Placement{{NodeID: id(1), TaskGroup: "web", Role: cluster.RoleCanary}}}},
		&ReportAllocs{At: 5, Updates: []cluster.AllocUpdate{update, update, {ID: id(9)}}, Evals: evals},
		&ReportAllocs{At: 5, Updates: []cluster.AllocUpdate{{ID: id(9), ClientStatus: cluster.ClientRunning}}},
		&ReportAllocs{At: 5, Updates: []cluster.AllocUpdate{{ID: id(9), NetworkStatus: update.NetworkStatus}, {ID: id(10)}}},
		&StopAllocs{At: 6, RequestID: "r", Stops: plan.Stops, Evals: evals},
		&RegisterNode{At: 7, Node: &node, Event: &event, Evals: evals},
		&NodeStatus{At: 8, ID: id(1), Status: "down", Description: "why", Event: &event, Evals: evals},
		&NodeStatus{At: 8, ID: id(1), ModifyIndex: 7, Status: "down"},
		&NodeEligibility{At: 9, RequestID: "r", ID: id(1), Eligibility: "eligible", Event: &event, Evals: evals},
		&DeleteNode{At: 10, RequestID: "r", ID: id(1), Evals: evals},
		&UpsertDeployments{At: 11, RequestID: "r", Deployments: []cluster.Deployment{deployment}, Evals: evals, StableJob: &JobVersion{"default", "web", 3, 4}},
		&UpsertNamespace{At: 12, RequestID: "r", Namespace: &cluster.Namespace{Name: "prod", Description: "d", Meta: map[string]string{"a": "b"}}},
		&DeleteNamespace{At: 13, RequestID: "r", Name: "prod"},
		&SetMeta{At: 14, Key: "k", Value: []byte{1, 2}, Create: true},
		&SetMeta{At: 14, Key: "k", Value: []byte{}},
		&SetMeta{At: 14, Key: "k"},
		&GC{At: 15, Allocs: []cluster.ID{id(1)}, Evals: []cluster.ID{id(2)}, Deployments: []cluster.ID{id(3)},
			Jobs: []cluster.JobKey{{Namespace: "default", ID: "web"}}, Nodes: []cluster.ID{id(4)}},
		&DrainNode{At: 16, RequestID: "r", ID: id(1), Spec: &cluster.DrainSpec{Deadline: -7, IgnoreSystemJobs: true}, MarkEligible: true,
			Meta: map[string]string{"a": "b"}, Event: &event, Evals: evals},
		&DrainNode{At: 17, ID: id(1), Spec: &cluster.DrainSpec{}},
		&DrainNode{At: 18, ID: id(1)},
		&EndDrain{At: 19, ID: id(1), ModifyIndex: 7, Event: &event},
		&SwapMeta{At: 20, RequestID: "r", Swaps: []MetaSwap{{Key: "k", Old: []byte{1}, New: []byte{2, 3}}, {Key: "new", New: []byte{}}, {Key: "gone", Old: []byte{4}}}},
		&LaunchJob{At: 21, RequestID: "r", Namespace: "default", ParentID: "nightly", CreateIndex: 7, Job: job, Eval: eval, Launches: &launches},
		&LaunchJob{At: 22, Namespace: "default", ParentID: "nightly", CreateIndex: 7},
		&ScaleJob{At: 21, RequestID: "r", Namespace: "default", ID: "web", Group: "g", JobModifyIndex: 7, Event: scaled, Eval: eval},
		&ScaleJob{At: 22, Namespace: "default", ID: "web", Group: "g"},
		&MarkVersion{At: 23, RequestID: "r", Version: JobVersion{"default", "web", 3, 4}, Stable: new(false),
			Tag: &cluster.JobVersionTag{Name: "good", Description: "as it was"}, Untag: true},
		&MarkVersion{At: 24},
		&NumberAllocs{At: 25, Key: [16]byte{1, 2}, Epoch: 3},
		&ReplaceState{At: 27, RequestID: "r", Name: "n", Parts: 1, Keep: []string{"a", "b/"}, Stops: plan.Stops, Evals: evals},
		&UpsertVolume{At: 28, RequestID: "r", Volume: &local, Seen: 7},
		&SwapVolumes{At: 28, RequestID: "r", Volumes: []*cluster.Volume{&volume}, Stops: []cluster.Stop{{ID: id(1), Lost: true}}},
		&DeleteVolume{At: 29, RequestID: "r", ID: id(1)},
		&DeleteVolumeClaim{At: 30, RequestID: "r", ID: id(1)},
		&UpdateDeployment{At: 31, RequestID: "r", Deployment: deployment, Healthy: []cluster.ID{id(1)}, Unhealthy: []cluster.ID{id(2), id(3)}, Eval: eval},
		&SkipShutdownDelay{&DeregisterJob{At: 32, RequestID: "r", Namespace: "default", ID: "web", Eval: eval, JobModifyIndex: 7}},
		&SkipShutdownDelay{&WithAdmission{&StopAllocs{At: 33, RequestID: "r", Stops: plan.Stops, Evals: evals}}},
		&DeregisterService{At: 35, RequestID: "r", Alloc: id(1), JobVersion: 3, Service: 63},
		&DeleteEvals{At: 34, RequestID: "r", IDs: []cluster.ID{id(1), id(2)}},
		&WithAdmission{&ScaleJob{At: 26, RequestID: "r", Namespace: "default", ID: "web", Group: "g", JobModifyIndex: 7, Event: scaled, Eval: eval}},
	}
}

// fillNonZero sets every field of a value to non-zero, to detect fields that the encoding omits.
func fillNonZero(t testing.TB, v reflect.Value) {
	switch v.Kind() {
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		v.SetInt(7)
	case reflect.Uint8:
		v.SetUint(min(7, uint64(maxByteValue(v.Type()))))
	case reflect.Uint16, reflect.Uint32, reflect.Uint64:
		v.SetUint(7)
	case reflect.String:
		v.SetString("text")
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 2, 2))
		for i := range 2 {
			fillNonZero(t, v.Index(i))
		}
	case reflect.Array:
		for i := range v.Len() {
			fillNonZero(t, v.Index(i))
		}
	case reflect.Map:
		v.Set(reflect.MakeMap(v.Type()))
		key, value := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
		fillNonZero(t, key)
		fillNonZero(t, value)
		v.SetMapIndex(key, value)
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fillNonZero(t, v.Elem())
	case reflect.Interface:
		v.Set(reflect.ValueOf("text"))
	case reflect.Struct:
		if v.Type() == reflect.TypeFor[time.Time]() {
			v.Set(reflect.ValueOf(time.Unix(7, 8).UTC()))
			return
		}
		for i := range v.NumField() {
			if tag := v.Type().Field(i).Tag; tag.Get("hcl") == "" || tag.Get("json") != "-" { // other fields are used only by the job file parser
				fillNonZero(t, v.Field(i))
			}
		}
	default:
		t.Fatalf("cannot fill a %s", v.Type())
	}
}

// maxByteValue returns the highest valid value of a byte-sized type.
func maxByteValue(kind reflect.Type) uint8 {
	if kind == reflect.TypeFor[cluster.Role]() {
		return uint8(cluster.RoleSystemCanary)
	}
	return 255
}

func TestCommandEncodingRoundTrips(t *testing.T) {
	commands := sampleCommands(t)
	var joined []byte
	for _, c := range commands {
		entry, err := EncodeTyped(always, c)
		if err != nil {
			t.Fatal(err)
		}
		joined = append(joined, entry...)
	}
	combined, err := EncodeTyped(always, commands...)
	if err != nil || !bytes.Equal(joined, combined) {
		t.Fatalf("joined entries differ from the combined entry: %v", err)
	}
	decoded, err := decodeEntry(joined, nil)
	if err != nil || len(decoded) != len(commands) {
		t.Fatal(len(decoded), err)
	}
	missing := map[Kind]bool{}
	for k := KindRegisterJob; int(k) < len(kinds); k++ {
		if !slices.Contains([]Kind{KindEventCauses, KindOperatorSettings, KindJobFeatures, KindNotifications, KindHostAccess, KindProjects, KindDeclaredRoutes, KindFields05}, k) { // never written
			missing[k] = true
		}
	}
	for i, c := range commands {
		if typed, ok := decoded[i].(*withTypedFields); ok {
			delete(missing, typed.kind())
			decoded[i] = typed.Command
		}
		if !reflect.DeepEqual(decoded[i], c) {
			t.Errorf("%s:\n%+v\nbecame\n%+v", c.kind(), c, decoded[i])
		}
		delete(missing, c.kind())
	}
	if len(missing) > 0 {
		t.Errorf("kinds without a sample: %v", missing)
	}
}

func TestDecodeRejectsInvalidEntries(t *testing.T) {
	good, _ := Encode(&DeleteNamespace{Name: "prod"})
	newer := bytes.Clone(good)
	newer[1] = 9
	for _, c := range []struct {
		name  string
		entry []byte
		want  string
		newer bool
	}{
		{"newer version", newer, "decode entry: DeleteNamespace has version 9, this release supports up to 1: written by a newer release: upgrade this server", true},
		{"newer kind", []byte{200, 1, 0}, "decode entry: unknown command kind 200: written by a newer release: upgrade this server", true},
		{"newer kind with typed fields", []byte{byte(KindTypedFields), 1, 3, 0, 200, 1}, "decode TypedFields: unknown command kind 200: written by a newer release: upgrade this server", true},
		{"nested typed fields", []byte{byte(KindTypedFields), 1, 3, 0, byte(KindTypedFields), 1}, "decode TypedFields: TypedFields cannot be nested", false},
		{"no kind", []byte{0, 1, 0}, "decode entry: no command has kind 0, version 1", false},
		{"one byte", good[:1], "decode entry: unexpected end of input", false},
		{"cut", good[:len(good)-1], "decode DeleteNamespace: unexpected end of input", false},
		{"left over", []byte{byte(KindDeleteNamespace), 1, 5, 0, 0, 0, 0, 0}, "decode DeleteNamespace: 1 bytes left over", false},
		{"claims a billion", []byte{byte(KindUpsertEvals), 1, 6, 0, 0xff, 0xff, 0xff, 0xff, 7}, "decode UpsertEvals: 2147483647 items in 0 bytes", false},
		{"not JSON", []byte{byte(KindUpsertNamespace), 1, 4, 0, 0, 1, 'x'}, "decode UpsertNamespace: invalid character 'x' looking for beginning of value", false},
	} {
		_, err := decodeEntry(c.entry, nil)
		if err == nil || err.Error() != c.want || errors.Is(err, ErrNewer) != c.newer {
			t.Errorf("%s: got %v, want %s", c.name, err, c.want)
		}
	}
}

func TestStoreHaltsAtEntryFromNewerRelease(t *testing.T) {
	s, _ := storeWithAllocs(t)
	saved := save(t, s.Store)
	good, _ := Encode(&SetMeta{Key: "k", Value: []byte{1}})
	if _, err := s.Apply(s.index+1, good[:2]); err == nil || errors.Is(err, ErrNewer) {
		t.Fatalf("garbage: %v, want an error other than ErrNewer", err)
	}
	if s.Snapshot().Index() != s.index+1 {
		t.Fatal("the corrupt entry was not skipped")
	}
	_, err := s.Apply(s.index+2, []byte{99, 1, 0})
	if !errors.Is(err, ErrNewer) || !strings.HasPrefix(err.Error(), "apply entry ") {
		t.Fatalf("newer: %v, want ErrNewer", err)
	}
	if _, again := s.Apply(s.index+3, good); !errors.Is(again, ErrNewer) || s.Snapshot().Index() != s.index+1 {
		t.Fatalf("after a newer entry: %v, want ErrNewer and no progress", again)
	}
	if err := s.Restore(saved); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Apply(s.index+1, good); err != nil || s.Snapshot().Meta("k") == nil {
		t.Fatalf("after a restore: %v", err)
	}
}

func FuzzDecode(f *testing.F) {
	for _, c := range sampleCommands(f) {
		entry, err := Encode(c)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(entry)
	}
	f.Fuzz(func(t *testing.T, entry []byte) {
		commands, err := decodeEntry(entry, nil)
		if err != nil {
			return
		}
		again, err := Encode(commands...)
		if err != nil {
			t.Fatal(err)
		}
		if back, err := decodeEntry(again, nil); err != nil || !reflect.DeepEqual(back, commands) {
			t.Fatalf("%+v\nbecame %v\n%+v", commands, err, back)
		}
		s, _ := storeWithAllocs(t)
		s.Apply(s.index+1, entry)
		restored(t, s.Store)
	})
}
