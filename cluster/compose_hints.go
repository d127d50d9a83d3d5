package cluster

// ComposeHint returns advice on how to express a Docker Compose service key in a job, or "" if name
// is not such a key.
func ComposeHint(name string) string { return composeHints[name] }

var composeHints = map[string]string{
	"build":             "build the image first, then reference it: config { image = … }",
	"configs":           "add a template block to the task",
	"container_name":    "a task is named by its block label; for Docker Engine, also set config { container_name = … }",
	"cpus":              "set resources { cpu = … } in the task, in MHz",
	"depends_on":        "to run a task before the others in its group, give it lifecycle { hook = \"prestart\" }; services find each other through DNS",
	"deploy":            "set count and update in the group, and resources in the task",
	"env_file":          "add a template block with env = true to the task",
	"environment":       "add env { … } to the task",
	"expose":            "add network { port \"NAME\" { to = … } } to the group",
	"healthcheck":       "add service { check { … } } to the group",
	"logging":           "add logs { … } to the task",
	"mem_limit":         "set resources { memory = … } in the task, in MB",
	"networks":          "add network { … } to the group",
	"replicas":          "set count = … in the group",
	"scale":             "set count = … in the group",
	"stop_grace_period": "set kill_timeout = … in the task",
	"stop_signal":       "set kill_signal = … in the task",
}
