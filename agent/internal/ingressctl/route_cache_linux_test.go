package ingressctl

import (
	"context"
	"log/slog"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/server/api"
)

func TestIngressStartsWithoutServersOnlyFromCachedRoutes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &Controller{cfg: Config{Dir: t.TempDir(), Logger: slog.New(slog.DiscardHandler)}}
		starts := func() bool {
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			defer cancel()
			c.idle.cached = c.loadRouteCache()
			c.awaitIdleServices(ctx)
			return ctx.Err() == nil
		}
		if starts() {
			t.Error("it starts without a cache")
		}
		if err := c.saveRouteCache([]api.IdleService{{Service: "admin", Unavailable: true}}); err != nil {
			t.Fatal(err)
		}
		if !starts() || len(c.idle.offers) != 1 || !c.idle.offers[0].Unavailable {
			t.Errorf("routes = %+v, want a start with the cached one", c.idle.offers)
		}
		if err := os.Truncate(c.routeCachePath(), 5); err != nil {
			t.Fatal(err)
		}
		if starts() {
			t.Error("it starts with a damaged cache")
		}
	})
}
