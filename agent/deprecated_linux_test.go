package agent

import (
	"context"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// oldControl implements the interface of version 0.1.0, and reports what the node sends.
type oldControl struct {
	registered chan *cluster.Node
	queried    chan uint64
}

func (c oldControl) Register(ctx context.Context, node *cluster.Node) error {
	select {
	case c.registered <- node:
	default:
	}
	return nil
}

func (oldControl) Heartbeat(context.Context, cluster.ID) (Standing, error) {
	return Standing{Status: cluster.NodeStatusReady, Leader: true}, nil
}

func (c oldControl) Allocations(ctx context.Context, _ cluster.ID, index uint64) (Assignments, error) {
	select {
	case c.queried <- index:
		return Assignments{Index: index + 7}, nil
	case <-ctx.Done():
		return Assignments{}, ctx.Err()
	}
}

func (oldControl) Report(context.Context, cluster.ID, []cluster.AllocUpdate) error { return nil }

func TestDeprecatedOpenRunsNodeWithOldControl(t *testing.T) {
	dir := t.TempDir()
	control := oldControl{make(chan *cluster.Node, 1), make(chan uint64)}
	config := Config{Dir: filepath.Join(dir, "client"), AllocDir: filepath.Join(dir, "alloc"), Name: "old", Address: "127.0.0.1"}
	if _, err := Open(config); err == nil {
		t.Error("Open succeeded without a Control")
	}
	config.Control = control
	node, err := Open(config)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	stopped := make(chan error)
	go func() { stopped <- node.Run(ctx) }()
	defer func() { cancel(); <-stopped }()

	if got := <-control.registered; got.Name != "old" || got.ID != node.ID() {
		t.Errorf("registered %s as %q, want %s as \"old\"", got.ID, got.Name, node.ID())
	}
	if first, second := <-control.queried, <-control.queried; first != 0 || second != 7 {
		t.Errorf("queried the indexes %d and %d, want 0 and 7", first, second)
	}
}

func TestDeprecatedConfigPassesEveryField(t *testing.T) {
	for i, field := range reflect.VisibleFields(reflect.TypeFor[Config]()) {
		var config Config
		switch value := reflect.ValueOf(&config).Elem().Field(i); value.Kind() {
		case reflect.String:
			value.SetString("x")
		case reflect.Bool:
			value.SetBool(true)
		case reflect.Int, reflect.Int64:
			value.SetInt(1)
		case reflect.Float64:
			value.SetFloat(1)
		case reflect.Map:
			value.Set(reflect.MakeMap(field.Type))
		case reflect.Pointer:
			value.Set(reflect.New(field.Type.Elem()))
		default:
			config.NodeID, config.Total.CPU, config.Reserved.CPU = cluster.ID{1}, 1, 1
			config.Control, config.Fence = oldControl{}, struct{ Fence }{}
		}
		if reflect.ValueOf(config.current()).FieldByName(field.Name).IsZero() {
			t.Errorf("Config.%s is dropped", field.Name)
		}
	}
}
