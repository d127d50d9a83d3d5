package template

import (
	"strings"
	"sync"
	"time"

	"github.com/Masterminds/sprig/v3"

	"github.com/cluster/cluster/cluster"
)

// sprigFunctions returns the allowed Sprig functions. The table is built on first use and is
// read-only.
var sprigFunctions = sync.OnceValue(func() map[string]any {
	all := sprig.TxtFuncMap()
	for name := range deniedSprigFunctions {
		delete(all, name)
	}
	return all
})

// deniedSprigFunctions would read the agent's host instead of the task's environment, or would
// return a different result on every render and so restart the task each time.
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

// sprig returns the Sprig function with the given unprefixed name, or nil.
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

// redact removes variable values from a message that contains text from the template.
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
