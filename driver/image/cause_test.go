package image

import (
	"errors"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

func TestErrorsCarryCauseCode(t *testing.T) {
	ref, err := Parse("app:1")
	if err != nil {
		t.Fatal(err)
	}
	_, invalid := Parse("Not//Good")
	missing := PullError(ref, errors.New("manifest unknown"))
	for _, err := range []error{driver.Invalidf("config: %w", invalid), missing, PullError(ref, errors.New("timeout"))} {
		var coded interface{ CauseCode() cluster.CauseCode }
		if !errors.As(err, &coded) || coded.CauseCode() != cluster.CauseImageMissing {
			t.Errorf("%v lacks the code %s", err, cluster.CauseImageMissing)
		}
	}
	if !errors.Is(missing, driver.ErrInvalid) {
		t.Errorf("%v is no longer a permanent failure", missing)
	}
}
