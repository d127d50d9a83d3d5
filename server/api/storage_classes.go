// This file defines the routes of storage classes.

package api

import (
	"context"

	"github.com/cluster/cluster/cluster"
)

// The routes of storage classes.
var (
	StorageClassesList = Route{Method: "GET", Path: "/v1/storage/classes", Needs: ReadVolume}
	// StorageClassWrite tests a share and stores it. It needs ?replace=true to change a class.
	StorageClassWrite   = Route{Method: "PUT", Path: "/v1/storage/class/{class}", Needs: WriteOperator, Kind: Write, Global: true}
	StorageClassDelete  = Route{Method: "DELETE", Path: "/v1/storage/class/{class}", Needs: WriteOperator, Kind: Write, Global: true}
	StorageClassTest    = Route{Method: "PUT", Path: "/v1/storage/class/{class}/test", Needs: WriteOperator, Kind: Write, Global: true}
	StorageClassDefault = Route{Method: "PUT", Path: "/v1/storage/class/{class}/default", Needs: WriteOperator, Kind: Write, Global: true}
)

func storageClassRoutes() []Route {
	return []Route{StorageClassesList, StorageClassWrite, StorageClassDelete, StorageClassTest, StorageClassDefault}
}

// StorageClass is a place for new volumes.
type StorageClass struct {
	Name           string
	Share          *cluster.Share         `json:",omitempty"` // nil for a built-in class
	Failover       cluster.VolumeFailover `json:",omitempty"` // of its new volumes
	HasCredentials bool                   `json:",omitempty"`
	// Default is set for the class of volumes that request none.
	Default bool
	// CapacityBytes is the size of such a volume, if the default class is replicated and it requests none.
	CapacityBytes int64 `json:",omitempty"`
	Volumes       int   // how many volumes of the request's namespace have the class
}

// ShareCredentials is the account for an SMB share. No route returns it to a user.
type ShareCredentials struct {
	Username string `json:",omitempty"`
	Password string `json:",omitempty"`
}

// StorageClassConfig defines a class.
type StorageClassConfig struct {
	Share       cluster.Share
	Failover    cluster.VolumeFailover `json:",omitempty"`
	Credentials ShareCredentials       `json:",omitzero"`
}

// DefaultClassRequest is the body of StorageClassDefault.
type DefaultClassRequest struct {
	CapacityBytes int64 `json:",omitempty"` // required for the class replicated, and refused for others
}

// ShareTestResult is the outcome of mounting a share and writing to it on one node.
type ShareTestResult struct {
	Node  string
	Error string `json:",omitempty"`
}

// StorageClasses lists the built-in classes, and then the others by name.
func (c *Client) StorageClasses(ctx context.Context, q Query) ([]StorageClass, Meta, error) {
	all, meta, err := read[[]StorageClass](ctx, c, StorageClassesList.Path, q)
	return all, meta, needsSharedVolumes(err)
}

// PutStorageClass stores a class if its test passes on at least one node, and returns the results.
func (c *Client) PutStorageClass(ctx context.Context, name string, config StorageClassConfig, replace bool) (results []ShareTestResult, err error) {
	q := Query{}.withFlag("replace", replace)
	_, err = c.Put(ctx, StorageClassWrite.URL(name), q, config, &results)
	return results, needsSharedVolumes(err)
}

// TestStorageClass tests a class's share on the nodes.
func (c *Client) TestStorageClass(ctx context.Context, name string) (results []ShareTestResult, err error) {
	_, err = c.Put(ctx, StorageClassTest.URL(name), Query{}, nil, &results)
	return results, needsSharedVolumes(err)
}

// DeleteStorageClass deletes a class that is not the default and has no volumes. It deletes no files.
func (c *Client) DeleteStorageClass(ctx context.Context, name string) error {
	_, err := c.Delete(ctx, StorageClassDelete.URL(name), Query{}, nil)
	return needsSharedVolumes(err)
}

// SetDefaultStorageClass selects the class of new volumes that request none.
func (c *Client) SetDefaultStorageClass(ctx context.Context, name string, req DefaultClassRequest) error {
	_, err := c.Put(ctx, StorageClassDefault.URL(name), Query{}, req, nil)
	return needsSharedVolumes(err)
}
