// This file implements `cluster kube create`, for the Secrets and ConfigMaps that manifests leave out.

package kubecmd

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/internal/project/kube"
	"github.com/cluster/cluster/internal/project/kube/kubedeploy"
	"github.com/cluster/cluster/internal/project/kube/manifest"
)

func kubeCreate(app *cli.App) *cli.Command {
	command := func(kind kube.Kind, spec cli.Spec, read func(*cli.Context) (map[string][]byte, error)) *cli.Command {
		spec.Args, spec.MinArgs, spec.MaxArgs = "NAME", 1, 1
		spec.Flags = slices.Concat(spec.Flags, []cli.Flag{&cli.BoolFlag{Name: "force", Usage: "replace an existing object, and update the workloads that use it"},
			&cli.BoolFlag{Name: "dry-run", Usage: "print the manifest, with its values, and change nothing"},
			&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "with --dry-run, print in `FORMAT`: yaml, which is the default, or json"}}, waitFlags())
		spec.Run = func(c *cli.Context) error {
			if format := c.String("output"); format != "" && (format != "yaml" && format != "json" || !c.Bool("dry-run")) {
				return errors.New("read flag --output: expected yaml or json, together with --dry-run")
			}
			data, err := read(c)
			if err != nil {
				return err
			}
			return createObject(c, kube.Ref{Kind: kind, Name: c.Args().First()}, data)
		}
		return newCommand(app, spec)
	}
	return cli.ParentCommand("create", "create a Secret or a ConfigMap",
		cli.ParentCommand("secret", "create a Secret, which is encrypted at rest",
			command(kube.Secret, cli.Spec{Name: "generic", Short: "create a Secret from values and files", Flags: dataFlags(),
				Long:    "A value on the command line is visible to the host's other users. To avoid that, use a file or -.",
				Example: "cluster kube create secret generic db --from-literal=user=shop --from-file=password=-"}, readData),
			command(kube.Secret, cli.Spec{Name: "docker-registry", Short: "create a Secret for imagePullSecrets",
				Example: "cluster kube create secret docker-registry ghcr --docker-server=ghcr.io --docker-username=ada",
				Flags: []cli.Flag{
					&cli.StringFlag{Name: "docker-server", Value: "docker.io", Usage: "the registry's `HOST`"},
					&cli.StringFlag{Name: "docker-username", Usage: "the `USER` to log in as"},
					&cli.StringFlag{Name: "docker-password", Usage: "the `PASSWORD` or token (default: ask, or read it from standard input)"},
					&cli.StringFlag{Name: "docker-email", Hidden: true, Usage: "no effect"}}}, readRegistryLogin),
			command(kube.Secret, cli.Spec{Name: "tls", Short: "create a Secret with a certificate and its key",
				Example: "cluster kube create secret tls web --cert=web.pem --key=web.key",
				Flags: []cli.Flag{
					&cli.StringFlag{Name: "cert", Usage: "read the certificate from the PEM `FILE`"},
					&cli.StringFlag{Name: "key", Usage: "read the private key from the PEM `FILE`"}}}, readKeyPair)),
		command(kube.ConfigMap, cli.Spec{Name: "configmap", Aliases: []string{"cm"}, Short: "create a ConfigMap from values and files", Flags: dataFlags(),
			Example: "cluster kube create configmap web --from-file=nginx.conf --from-literal=mode=test"}, readData))
}

func dataFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringSliceFlag{Name: "from-literal", KeepSpace: true, Usage: "add `KEY=VALUE` (repeatable)"},
		&cli.StringSliceFlag{Name: "from-file", KeepSpace: true, Usage: "add the content of `[KEY=]FILE|DIR|-` (repeatable)"},
		&cli.StringSliceFlag{Name: "from-env-file", KeepSpace: true, Usage: "add the KEY=VALUE lines of `FILE|-` (repeatable)"},
	}
}

func readData(c *cli.Context) (map[string][]byte, error) {
	data := map[string][]byte{}
	for _, name := range c.StringSlice("from-env-file") {
		if err := readEnvFile(c, name, data); err != nil {
			return nil, err
		}
	}
	for _, text := range c.StringSlice("from-literal") {
		key, value, found := strings.Cut(text, "=")
		if !found {
			return nil, errors.New("read flag --from-literal: expected KEY=VALUE")
		}
		data[key] = []byte(value)
	}
	for _, text := range c.StringSlice("from-file") {
		key, name, hasKey := strings.Cut(text, "=")
		files := map[string]string{key: name}
		if !hasKey {
			files = map[string]string{filepath.Base(text): text}
		}
		if entries, err := os.ReadDir(text); err == nil {
			clear(files)
			for _, entry := range slices.DeleteFunc(entries, func(e os.DirEntry) bool { return !e.Type().IsRegular() }) {
				files[entry.Name()] = filepath.Join(text, entry.Name())
			}
		}
		for key, name := range files {
			var err error
			if data[key], err = readValue(c, name, key); err != nil {
				return nil, err
			}
		}
	}
	return data, nil
}

// readEnvFile follows kubectl: quotes are part of a value, and a key alone takes its value from the environment.
func readEnvFile(c *cli.Context, name string, data map[string][]byte) error {
	content, err := readValue(c, name, "--from-env-file")
	if len(content) > kube.MaxObjectSize {
		return fmt.Errorf("read %s: it exceeds the limit of %d KB", name, kube.MaxObjectSize>>10)
	}
	for i, line := range strings.Split(strings.TrimPrefix(string(content), "\ufeff"), "\n") {
		key, value, hasValue := strings.Cut(strings.TrimLeft(strings.TrimSuffix(line, "\r"), " \t"), "=")
		switch {
		case key == "" && !hasValue || strings.HasPrefix(key, "#"):
		case key == "" || strings.ContainsAny(key, " \t"):
			return fmt.Errorf("read %s:%d: expected KEY=VALUE, with no space in the key", name, i+1)
		case hasValue:
			data[key] = []byte(value)
		default:
			data[key] = []byte(c.App.Getenv(key))
		}
	}
	return err
}

// readValue reads a file byte for byte. On a terminal, it asks for the value of "-".
func readValue(c *cli.Context, name, key string) ([]byte, error) {
	in := c.Stdin()
	if name == "-" && c.StdinIsTerminal() {
		value, err := c.PromptSecret(key + ": ")
		return []byte(value), err
	} else if name != "-" {
		file, err := os.Open(name)
		if err != nil {
			return nil, fmt.Errorf("read the value of %s: %w", key, err)
		}
		defer file.Close()
		in = file
	}
	return io.ReadAll(io.LimitReader(in, kube.MaxObjectSize+1)) // loading refuses one that is too large
}

func readKeyPair(c *cli.Context) (data map[string][]byte, err error) {
	if c.String("cert") == "" || c.String("key") == "" {
		return nil, errors.New("create a TLS Secret: specify --cert and --key")
	}
	data = map[string][]byte{}
	if data["tls.crt"], err = readValue(c, c.String("cert"), "tls.crt"); err == nil {
		data["tls.key"], err = readValue(c, c.String("key"), "tls.key")
	}
	return data, err
}

func readRegistryLogin(c *cli.Context) (map[string][]byte, error) {
	user, password := c.String("docker-username"), c.String("docker-password")
	if user == "" {
		return nil, errors.New("create a pull secret: specify --docker-username")
	}
	if password == "" {
		value, err := readValue(c, "-", "Password")
		if password = strings.TrimRight(string(value), "\r\n"); password == "" {
			return nil, cmp.Or(err, errors.New("create a pull secret: the password is empty"))
		}
	}
	config, err := json.Marshal(map[string]any{"auths": map[string]any{c.String("docker-server"): map[string]string{"username": user, "password": password}}})
	return map[string][]byte{".dockerconfigjson": config}, err
}

func createObject(c *cli.Context, ref kube.Ref, data map[string][]byte) error {
	s := newSession(c)
	namespace, err := s.namespace()
	if err != nil {
		return err
	}
	metadata := map[string]string{"name": ref.Name}
	if c.IsSet("namespace") {
		metadata["namespace"] = namespace
	}
	object := map[string]any{"apiVersion": "v1", "kind": ref.Kind, "metadata": metadata}
	encoded, plain := map[string]string{}, map[string]string{}
	for key, value := range data {
		if ref.Kind == kube.ConfigMap && utf8.Valid(value) {
			plain[key] = string(value)
		} else {
			encoded[key] = base64.StdEncoding.EncodeToString(value)
		}
	}
	if object["data"] = encoded; ref.Kind == kube.ConfigMap {
		object["data"], object["binaryData"] = plain, encoded
	}
	if c.Bool("dry-run") {
		return s.printManifest(nodeOf(object), cmp.Or(c.String("output"), "yaml"))
	}
	if s.deployer.Client, err = c.Client(); err != nil {
		return err
	}
	r := kubedeploy.Request{CreateNamespaces: true}
	r.Objects, r.Problems = kube.Load([]manifest.Document{{Root: nodeOf(object)}}, namespace, true)
	err = s.makePlan(func() (*kubedeploy.Plan, error) {
		plan, err := s.deployer.Plan(c.Ctx(), r)
		if err == nil && plan.Namespaces[0].Changes[0].Action == kube.Configured && !c.Bool("force") {
			err = cluster.Errorf(cluster.CodeConflict, "%s exists with other content: pass --force to replace it", ref)
		}
		return plan, err
	})
	if err != nil {
		return err
	}
	s.printPlan(false)
	return s.apply()
}
