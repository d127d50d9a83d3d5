// Package transfer uploads images and files to the cluster, with a progress bar.
package transfer
