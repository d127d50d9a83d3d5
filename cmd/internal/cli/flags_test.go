package cli

import (
	"flag"
	"testing"

	urfave "github.com/urfave/cli/v2"
)

func TestApplyFlagChangesOnlyGivenSettings(t *testing.T) {
	flags := flag.NewFlagSet("", flag.ContinueOnError)
	flags.String("name", "", "")
	flags.String("quota", "", "")
	if err := flags.Parse([]string{"-name="}); err != nil {
		t.Fatal(err)
	}
	c := &Context{Context: urfave.NewContext(nil, flags, nil)}
	name, quota := "web", "small"
	ApplyFlag(c, "name", &name, c.String("name"))
	ApplyFlag(c, "quota", &quota, c.String("quota"))
	if name != "" || quota != "small" {
		t.Errorf("name %q and quota %q, want only the name cleared", name, quota)
	}
}
