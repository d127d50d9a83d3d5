package web

import (
	"strings"
	"testing"
)

func TestUnknownKeysWarn(t *testing.T) {
	w := newTestAPI(t)
	for _, c := range []struct{ path, body, key string }{
		{"/v1/namespace/shop", `{"capabilities": {"disabled_task_drivers": ["raw_exec"]}}`, "capabilities.disabled_task_drivers"},
		{"/v1/quota/teams", `{"limit": [{"region": "global"}]}`, "limit"},
		{"/v1/node/pool/big", `{"scheduler_config": {"scheduler_algorithm": "spread"}}`, "scheduler_config"},
	} {
		got := w.do("PUT", c.path, c.body)
		if got.status != 200 || !strings.HasPrefix(got.body, `{"Warnings":"ignored unknown key \"`+c.key) || !strings.Contains(got.header.Get(headerWarning), c.key) {
			t.Errorf("%s: %d %s, header %q; want 200 and a warning about %s", c.path, got.status, got.body, got.header.Get(headerWarning), c.key)
		}
	}
	got := w.do("PUT", "/v1/namespace/quiet", `{"Region": "global", "Future": "", "Meta": {"any": "key"}}`)
	if got.status != 200 || got.body != "null" || got.header.Get(headerWarning) != "" {
		t.Errorf("keys without effect: %d %s, want 200 and no warning", got.status, got.body)
	}
}
