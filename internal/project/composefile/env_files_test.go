package composefile

import (
	"fmt"
	"testing"
)

func TestServiceThatIsEnabledByNameGetsItsFiles(t *testing.T) {
	p := mustLoad(t, Options{Services: []string{"dump"}, Environ: []string{"INHERITED=shell"}}, map[string]string{
		"compose.yaml": `services:
  dump: {image: i, profiles: [ops], env_file: [plain, {path: raw, format: raw}], label_file: plain}
  other: {image: i, env_file: missing}`,
		"plain": "A='1'", "raw": "# comment\r\n  B=\"$A\" #x\r\nINHERITED\nUNSET\n"})
	s := p.Services["dump"]
	if got := fmt.Sprint(s.Environment.ToMapping(), s.Labels); got != `map[A:1 B:"$A" #x INHERITED:shell] map[A:1]` {
		t.Error(got)
	}
	if len(p.Problems) != 1 || p.Problems[0].Service() != "other" || !p.Problems[0].Fatal {
		t.Errorf("problems: %v", p.Problems)
	}
}
