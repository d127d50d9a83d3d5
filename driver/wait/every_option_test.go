package wait

import (
	"context"
	"errors"
	"reflect"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/internal/optiontest"
)

type noNames struct{}

func (noNames) Catalog() *cluster.Catalog { return new(cluster.Catalog) }
func (noNames) Changed() <-chan struct{}  { return nil }

func TestEveryOptionHasAnEffectOrIsReported(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	optiontest.Walk(t, optiontest.Options(reflect.TypeFor[taskConfig]()), `"services": ["db"]`, nil, func(config map[string]any) (o optiontest.Outcome) {
		if err := New(noNames{}).Start(ctx, driver.Task{Config: config}, func(awaited string) { o.Effect = awaited }); !errors.Is(err, context.Canceled) {
			o.Err = err
		}
		return o
	})
}
