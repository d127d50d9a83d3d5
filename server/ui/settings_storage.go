// This file implements the pages of storage classes.

package ui

import (
	"cmp"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/sharespec"
	"github.com/cluster/cluster/internal/text/bytesize"
	"github.com/cluster/cluster/server/api"
)

type classListPage struct {
	Classes   []api.StorageClass
	MayChange bool
	Notice    string
}

func showClasses(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	classes, meta, err := v.StorageClasses(ctx, api.Query{Namespace: cluster.AllNamespaces})
	if err != nil {
		return err
	}
	p := classListPage{Classes: classes, MayChange: v.isOperator(ctx), Notice: settingsNotices[v.URL.Query().Get("done")]}
	return v.render("classes", pageInfo{title: classesLink.Label, section: "settings", topics: []string{api.TopicVolume}, index: meta.Index}, p)
}

// changeClass handles the list's actions.
func changeClass(v *pageRequest) error {
	ctx, cancel := v.withTestTimeout()
	defer cancel()
	name, done, err := v.PostFormValue("name"), "", errUnknownAction
	switch v.PostFormValue("do") {
	case "test":
		results, err := v.TestStorageClass(ctx, name)
		if err != nil {
			return err
		}
		return v.renderResult("settings", testResults("Test of class "+name, results, classesLink))
	case "default":
		capacity, ok := bytesize.Parse(strings.ToUpper(cmp.Or(strings.TrimSpace(v.PostFormValue("capacity")), "0")))
		if !ok {
			return cluster.Errorf(cluster.CodeInvalid, "The volume size is invalid. Enter a number and a unit, such as 10GB.")
		}
		done, err = "default", v.SetDefaultStorageClass(ctx, name, api.DefaultClassRequest{CapacityBytes: capacity})
	case "delete":
		done, err = "kept", v.DeleteStorageClass(ctx, name)
	}
	if err != nil {
		return err
	}
	return v.redirect(classesLink.URL + "?done=" + done)
}

func addClass(v *pageRequest) error {
	ctx, cancel := v.withTestTimeout()
	defer cancel()
	if err := v.require(ctx, api.WriteOperator, cluster.AllNamespaces); err != nil {
		return err
	}
	var name, location, options string
	var class api.StorageClassConfig
	p := formPage{Title: "Add a storage class", Parent: classesLink, Submit: "Test and add",
		Note: "The class is stored if at least one node can write to the share.", Groups: []fieldGroup{{Fields: []formField{
			{Name: "name", Label: "Name", Example: "nas", Required: true, to: &name},
			{Name: "share", Label: "Share", Example: "nfs://nas.example.org/export", Required: true, to: &location,
				Hint: "nfs://SERVER/EXPORT, smb://SERVER/SHARE, or a path at which all hosts have mounted the same file system."},
			{Name: "options", Label: "Mount options", Example: "vers=4.1,noatime", to: &options},
			{Name: "failover", Label: "Failover of a single writer", to: (*string)(&class.Failover),
				Choices: choices("", "Fenced: wait until its node cannot write", string(cluster.FailoverLease), "Lease: wait only for "+shortDuration(cluster.ShareLease)),
				Hint:    "With a lease alone, a partitioned node that returns can overwrite newer data."},
		}}, {Title: "SMB account", Collapsed: true, Fields: []formField{
			{Name: "username", Label: "Username", to: &class.Credentials.Username, Hint: "USER or DOMAIN/USER. Without one, nodes mount the share as a guest."},
			{Name: "password", Label: "Password", Secret: true, to: &class.Credentials.Password, Hint: "It is stored encrypted, and is never shown again."},
		}}}}
	return v.serveForm("settings", p, func() error {
		spec, err := sharespec.Parse(location, options)
		if err != nil {
			return cluster.Errorf(cluster.CodeInvalid, "%v", err)
		}
		class.Share = spec.Share
		class.Credentials = api.ShareCredentials{Username: cmp.Or(class.Credentials.Username, spec.Username), Password: cmp.Or(class.Credentials.Password, spec.Password)}
		results, err := v.PutStorageClass(ctx, name, class, false)
		if err != nil {
			return err
		}
		result := testResults("Class "+name+" was added", results, classesLink)
		if slices.Contains(spec.Options, "soft") || slices.Contains(spec.Options, "softerr") {
			result.Warnings = []string{"With the mount option soft, writes fail while the server is unreachable, which can corrupt files."}
		}
		return v.renderResult("settings", result)
	})
}
