package imagebuild

import (
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/internal/build/buildsession"
)

func TestProgress(t *testing.T) {
	const failure = `
Last output of [2/2] RUN make:
  no rule

   2 | RUN make \
   3 | # comment
   4 |   all

`
	for quiet, want := range map[bool]string{true: "Warning: a\\nb\n" + failure, false: `#1 [1/2] COPY . .
#1 sending the context: 3 B
#1 sent 2 files (3 B)
#1 DONE 1.5s
Warning: a\nb
#2 [2/2] RUN make
#2 red line
#2 100%
#2 ]0;title
#2 no rule
` + failure} {
		var out strings.Builder
		now := time.Unix(0, 0)
		p := &Progress{Out: &out, Now: func() time.Time { return now }, Quiet: quiet}
		p.event(buildsession.Event{Type: buildsession.EventStart, Step: 1, Text: "[1/2] COPY . ."})
		p.upload(3, true)
		now = now.Add(time.Minute)
		p.upload(0, true)
		p.event(buildsession.Event{Type: buildsession.EventDone, Step: 1, Duration: 1500 * time.Millisecond})
		p.event(buildsession.Event{Type: buildsession.EventWarning, Text: "a\nb"})
		p.event(buildsession.Event{Type: buildsession.EventStart, Step: 2, Text: "[2/2] RUN make"})
		for _, part := range []string{"\x1b[1;31mred\x1b[0m ", "line\r\n1%\r100%\n\x1b]0;title\a\n", "no rule"} {
			p.event(buildsession.Event{Type: buildsession.EventOutput, Step: 2, Output: []byte(part)})
		}
		var s Spec
		s.Name, s.Dockerfile = "app/Dockerfile", []byte("FROM scratch\r\nRUN make \\\r\n# comment\r\n  all\r\nCMD x\r\n")
		err := p.explain(&s, &buildsession.Failure{Message: "exit code 2", Line: 2, Step: "[2/2] RUN make", Output: []byte("no rule\n")})
		if out.String() != want || err.Error() != "app/Dockerfile:2: exit code 2" {
			t.Errorf("quiet %v: got %v after\n%s\nwant\n%s", quiet, err, &out, want)
		}
	}
}
