package diagnosis

import (
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

func TestPanicBecomesAnUnhealthyDiagnosis(t *testing.T) {
	d := Of(nil, &cluster.Job{ID: "web"}, nil, time.Time{}) // reading the nil snapshot panics
	if d.Condition != cluster.ConditionUnhealthy || !strings.HasPrefix(d.Text, "web cannot be diagnosed, which is a bug: ") {
		t.Errorf("got %+v, want an unhealthy job and the cause", d)
	}
}
