package specfile

import (
	"testing"

	"github.com/cluster/cluster/jobspec"
)

func TestInitExamplesAreValidJobs(t *testing.T) {
	for name, text := range map[string]string{"example": ExampleJob, "short": ShortJob, "docker": dockerJob, "docker, short": withoutComments(dockerJob)} {
		result, err := jobspec.Parse(jobspec.Config{File: jobspec.File{Name: name, Text: []byte(text)}})
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if len(result.Refused)+len(result.Warnings) > 0 {
			t.Errorf("%s uses unsupported features: %v %v", name, result.Refused, result.Warnings)
		}
		if problems := result.Job.Validate(); len(problems) > 0 || result.Job.ID != "example" {
			t.Errorf("%s: %v, want a valid job named example", name, problems)
		}
		if formatted, err := jobspec.Format(jobspec.File{Name: name, Text: []byte(text)}); err != nil || string(formatted) != text {
			t.Errorf("%s is not formatted: %v", name, err)
		}
	}
}
