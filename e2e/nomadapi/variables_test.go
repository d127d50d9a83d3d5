package nomadapi

import (
	"context"
	"errors"
	"testing"

	"github.com/hashicorp/nomad/api"
)

func TestVariables(t *testing.T) {
	client, path := connect(t), uniqueName("shop")+"/db"
	vars := client.Variables()
	t.Cleanup(func() { vars.Delete(path, nil) })
	if v, _, err := vars.Peek(path, nil); v != nil || err != nil {
		t.Errorf("peek: %+v, %v; want nothing", v, err)
	}
	if _, _, err := vars.Read(path, nil); !errors.Is(err, api.ErrVariablePathNotFound) {
		t.Errorf("read a missing variable: error = %v, want not found", err)
	}
	v := api.NewVariable(path)
	v.Items["password"] = "one"
	first, meta, err := vars.CheckedCreate(v, nil)
	if err != nil || first.ModifyIndex == 0 || first.ModifyIndex != meta.LastIndex || first.Items["password"] != "one" || first.Namespace != "default" {
		t.Fatalf("create: %+v, %v; want the stored variable", first, err)
	}
	_, _, err = vars.CheckedCreate(v, nil)
	if conflict, ok := errors.AsType[api.ErrCASConflict](err); !ok || conflict.Conflict.ModifyIndex != first.ModifyIndex || conflict.Conflict.Items["password"] != "one" {
		t.Errorf("create again: %v, want a conflict with the first version", err)
	}
	first.Items["password"] = "two"
	second, _, err := vars.CheckedUpdate(first, nil)
	if err != nil || second.ModifyIndex <= first.ModifyIndex || second.CreateIndex != first.CreateIndex {
		t.Errorf("update: %+v, %v; want a higher modify index", second, err)
	}
	if read, meta, err := vars.Read("/"+path+"/", nil); err != nil || read.Items["password"] != "two" || meta.LastIndex != second.ModifyIndex {
		t.Errorf("read: %+v, %v; want the second version", read, err)
	}
	list, _, err := vars.PrefixList(uniqueName("shop"), nil)
	if err != nil || len(list) != 1 || list[0].Path != path || list[0].ModifyIndex != second.ModifyIndex || list[0].CreateTime == 0 {
		t.Errorf("list: %+v, %v; want the second version's metadata", list, err)
	}
	if _, err := vars.CheckedDelete(path, first.ModifyIndex, nil); err == nil {
		t.Error("delete with a stale index succeeded")
	}
	if _, err := vars.CheckedDelete(path, second.ModifyIndex, nil); err != nil {
		t.Errorf("delete: %v", err)
	}
}

func TestVariableLocks(t *testing.T) {
	client, path := connect(t), uniqueName("lock")
	t.Cleanup(func() { client.Variables().Delete(path, nil) })
	one, err := client.Locks(api.WriteOptions{}, api.Variable{Path: path, Lock: &api.VariableLock{TTL: "10s", LockDelay: "1s"}})
	if err != nil {
		t.Fatal(err)
	}
	other, err := client.Locks(api.WriteOptions{}, api.Variable{Path: path, Lock: &api.VariableLock{TTL: "10s", LockDelay: "1s"}})
	if err != nil {
		t.Fatal(err)
	}
	ctx := context.Background()
	if at, err := one.Acquire(ctx); err != nil || at != path {
		t.Fatalf("acquire: %q, %v; want the variable's path", at, err)
	}
	if _, err := other.Acquire(ctx); !errors.Is(err, api.ErrLockConflict) {
		t.Errorf("acquire a held lock: error = %v, want a conflict", err)
	}
	if err := one.Renew(ctx); err != nil {
		t.Errorf("renew: %v", err)
	}
	if err := other.Renew(ctx); err == nil {
		t.Error("a lock was renewed by a caller that does not hold it")
	}
	if err := one.Release(ctx); err != nil {
		t.Errorf("release: %v", err)
	}
	if _, err := other.Acquire(ctx); err != nil {
		t.Errorf("acquire a released lock: %v", err)
	}
	if err := other.Release(ctx); err != nil {
		t.Errorf("release: %v", err)
	}
}

func TestVariableKeyring(t *testing.T) {
	client, path := connect(t), uniqueName("sealed")
	t.Cleanup(func() { client.Variables().Delete(path, nil) })
	if _, _, err := client.Variables().Create(&api.Variable{Path: path, Items: api.VariableItems{"a": "b"}}, nil); err != nil {
		t.Fatal(err)
	}
	key, _, err := client.Keyring().Rotate(&api.KeyringRotateOptions{Full: true}, nil)
	if err != nil || key == nil || key.State != api.RootKeyStateActive || key.Algorithm != api.EncryptionAlgorithmAES256GCM {
		t.Fatalf("rotate: %+v, %v; want an active AES-256-GCM key", key, err)
	}
	keys, _, err := client.Keyring().List(nil)
	if err != nil || len(keys) == 0 || keys[0].KeyID != key.KeyID {
		t.Errorf("list: %+v, %v; want the new key first", keys, err)
	}
	if _, err := client.Keyring().Delete(&api.KeyringDeleteOptions{KeyID: key.KeyID}, nil); err == nil {
		t.Error("the active key was deleted")
	}
	if v, _, err := client.Variables().Read(path, nil); err != nil || v.Items["a"] != "b" {
		t.Errorf("variable after the rotation = %+v, %v; want it unchanged", v, err)
	}
}
