package template

import (
	"strings"
	"sync"
	"time"

	"github.com/Masterminds/sprig/v3"

	"github.com/cluster/cluster/cluster"
)

// sprigFunctions are sprig's functions. The table is made when a template first needs one, and never changes.
var sprigFunctions = sync.OnceValue(func() map[string]any {
	all := sprig.TxtFuncMap()
	for name := range deniedSprigFunctions {
		delete(all, name)
	}
	return all
})

// deniedSprigFunctions ask the agent's machine, not the task's, or give something else at each render, so that each would restart the task.
var deniedSprigFunctions = map[string]string{
	"env":           "use env to read the task's environment",
	"expandenv":     "use env to read the task's environment",
	"getHostByName": "use service or nomadService to get service addresses",
	"randAlpha":     randomAdvice,
	"randAlphaNum":  randomAdvice,
	"randAscii":     randomAdvice,
	"randBytes":     randomAdvice,
	"randNumeric":   randomAdvice,
	"uuidv4":        "use env \"NOMAD_ALLOC_ID\", which is unique and stable",
}

const randomAdvice = "its result would change on every render: store a random value in a variable and read that"

// sprig is the function of that name without its prefix, nil if there is none.
func (r *renderer) sprig(name string) any {
	switch name {
	case "now":
		return func() time.Time { return r.environment.Now }
	case "ago":
		return r.ago
	case "fail":
		return func(text string) (string, error) { return "", safeErrorf("%s", r.redact(text)) }
	}
	if why := deniedSprigFunctions[name]; why != "" {
		return deniedFunction(name, why)
	}
	return sprigFunctions()[name]
}

func (r *renderer) ago(then any) string {
	t, ok := then.(time.Time)
	if !ok {
		seconds, ok := convertArg(then, typeInt)
		if !ok {
			return "0s"
		}
		t = time.Unix(seconds.Int(), 0)
	}
	return r.environment.Now.Sub(t).Round(time.Second).String()
}

// redact takes the values of variables out of a text that a template has a part in, and that people are to read.
func (r *renderer) redact(text string) string {
	var values []string
	for _, l := range r.lookups {
		if l.Kind != cluster.LookupVariable && l.Kind != cluster.LookupVariables {
			continue
		}
		if found, known := r.environment.Find(l); known && found != nil {
			for _, v := range found.Variables {
				for _, value := range v.Items {
					if value != "" && value == text || len(value) >= 4 {
						values = append(values, value, "…")
					}
				}
			}
		}
	}
	return strings.NewReplacer(values...).Replace(text)
}
