// This file has the cases that both container runtimes share.

package optiontest

// ContainerPlugin is a plugin config that allows every option. Its credential helper does not exist.
func ContainerPlugin() map[string]any {
	return map[string]any{"allow_privileged": true, "allow_caps": []any{"all"}, "volumes": map[string]any{"enabled": true},
		"auth": map[string]any{"helper": "missing-helper"}}
}

// ContainerCases returns the cases of the docker driver, for a task with the port "http".
func ContainerCases() map[string]Case {
	cases := map[string]Case{
		"auth":                       {With: `"auth": {"username": "user"}`},
		"cap_add":                    {Value: `["net_admin"]`},
		"cap_drop":                   {Value: `["chown"]`},
		"cpu_cfs_period":             {Value: `5000`},
		"cpuset_cpus":                {Value: `"0"`},
		"devices":                    {With: `"devices": {"host_path": "/dev/null"}`},
		"devices.cgroup_permissions": {Value: `"r"`},
		"devices.container_path":     {Value: `"/dev/other"`},
		"devices.host_path":          {Value: `"/dev/zero"`},
		"dns_servers":                {Value: `["192.0.2.1"]`},
		"entrypoint":                 {Value: `["/sample", "x"]`},
		"extra_hosts":                {Value: `["db:192.0.2.1"]`},
		"healthchecks":               {With: `"healthchecks": {"test": ["CMD", "true"]}`},
		"healthchecks.test":          {Value: `["CMD", "false"]`},
		"image_pull_timeout":         {Value: `"7s"`},
		"mac_address":                {Value: `"02:00:00:00:00:01"`},
		"network_mode":               {Value: `"none"`},
		"port_map":                   {Value: `{"http": "81"}`},
		"ports":                      {Value: `["http"]`},
		"run_as_non_root":            {Refused: true}, // the image runs as root
		"runtime":                    {Value: `"nvidia"`},
		"security_opt":               {Value: `["no-new-privileges"]`},
		"sysctl":                     {Value: `{"kernel.shmmax": "7"}`},
		"ulimit":                     {Value: `{"nofile": "7"}`},
		"unset_env":                  {Value: `["HOSTNAME"]`},
		"container_name":             {Value: `"sample"`},
		"volume_driver":              {Value: `"local"`, With: `"volumes": ["local:/data"]`},
		"volumes":                    {Value: `["secrets:/data"]`},
		"work_dir":                   {Value: `"/sample"`},
	}
	for _, namespace := range []string{"pid_mode", "ipc_mode", "uts_mode", "cgroupns"} {
		cases[namespace] = Case{Value: `"host"`}
	}
	for _, m := range []string{"mount", "mounts"} {
		cases[m] = Case{With: `"` + m + `": {"target": "/data"}`}
		cases[m+".type"] = Case{Value: `"tmpfs"`}
		cases[m+".target"] = Case{Value: `"/other"`}
		cases[m+".bind_options.propagation"] = Case{Value: `"rslave"`, With: `"` + m + `": {"type": "bind", "source": "secrets", "target": "/data"}`}
		cases[m+".tmpfs_options"] = Case{With: `"` + m + `": {"type": "tmpfs", "target": "/data"}`}
		cases[m+".tmpfs_options.mode"] = Case{Value: `"0700"`}
	}
	return cases
}
