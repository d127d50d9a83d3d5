package cluster

import "time"

// Connect declares the upstream services that a group's tasks reach on local addresses, as with
// Consul Connect. There is no sidecar proxy: nodes route the traffic directly.
type Connect struct {
	// Native has no effect: the service is reached like any other.
	Native bool `hcl:"native"`
	// Gateway makes the service a gateway. The cluster adds a task to the group that forwards
	// incoming traffic.
	Gateway *ConnectGateway `hcl:"gateway,block"`
	// SidecarService declares upstreams, and lets the service listen on loopback only.
	SidecarService *SidecarService `hcl:"sidecar_service,block"`
	// SidecarTask has no effect: there is no proxy.
	SidecarTask *SidecarTask `hcl:"sidecar_task,block"`
}

// SidecarService configures a service's upstreams and how the service is reached.
type SidecarService struct {
	// Tags are proxy settings and have no effect.
	Tags []string `hcl:"tags"`
	// Port is a proxy setting and has no effect.
	Port string `hcl:"port"`
	// Proxy declares the upstreams.
	Proxy *SidecarProxy `hcl:"proxy,block"`
	// DisableDefaultTCPCheck has no effect: there is no proxy to check.
	DisableDefaultTCPCheck bool `hcl:"disable_default_tcp_check"`
	// Meta is a proxy setting and has no effect.
	Meta map[string]string `hcl:"meta"`
}

// SidecarProxy declares a service's upstreams and its local listen address.
type SidecarProxy struct {
	// LocalServiceAddress is the address that the service listens on inside its network. Defaults
	// to 127.0.0.1.
	LocalServiceAddress string `hcl:"local_service_address"`
	// LocalServicePort is the port that the service listens on. Defaults to the service's port.
	LocalServicePort int `hcl:"local_service_port"`
	// Expose lists HTTP paths of the service to expose on separate ports.
	Expose *ExposeConfig `hcl:"expose,block"`
	// Upstreams are the services that the tasks connect to.
	Upstreams []Upstream `hcl:"upstreams,block"`
	// TransparentProxy has no effect: names such as web.virtual.consul work without it.
	TransparentProxy *TransparentProxy `hcl:"transparent_proxy,block"`
	// Config is a proxy setting and has no effect.
	Config map[string]any `hcl:"config,body"`
}

// ExposeConfig exposes HTTP paths of a service on separate ports.
type ExposeConfig struct {
	// Paths are the paths to expose.
	Paths []ExposePath `hcl:"path,block"`
}

// ExposePath exposes one HTTP path of a service, and nothing else, on a separate port.
type ExposePath struct {
	// Path is the URL path.
	Path string `hcl:"path"`
	// Protocol is the protocol: http or http2.
	Protocol string `hcl:"protocol"`
	// LocalPathPort is the port that the service listens on.
	LocalPathPort int `hcl:"local_path_port"`
	// ListenerPort is the label of the group's port that exposes the path.
	ListenerPort string `hcl:"listener_port"`
}

// Upstream makes another service available to the group's tasks on a local address.
type Upstream struct {
	// DestinationName is the name of the upstream service.
	DestinationName string `hcl:"destination_name"`
	// DestinationNamespace is the namespace of the upstream service. Defaults to the job's
	// namespace.
	DestinationNamespace string `hcl:"destination_namespace"`
	// DestinationPeer has no effect: all services are in this cluster.
	DestinationPeer string `hcl:"destination_peer"`
	// DestinationPartition has no effect: there are no partitions.
	DestinationPartition string `hcl:"destination_partition"`
	// DestinationType is always treated as service.
	DestinationType string `hcl:"destination_type"`
	// LocalBindPort is the local port that tasks connect to.
	LocalBindPort int `hcl:"local_bind_port"`
	// Datacenter has no effect: traffic goes to allocations in all datacenters.
	Datacenter string `hcl:"datacenter"`
	// LocalBindAddress is the local address that tasks connect to. Defaults to 127.0.0.1.
	LocalBindAddress string `hcl:"local_bind_address"`
	// LocalBindSocketPath has no effect: use local_bind_port.
	LocalBindSocketPath string `hcl:"local_bind_socket_path"`
	// LocalBindSocketMode has no effect.
	LocalBindSocketMode string `hcl:"local_bind_socket_mode"`
	// MeshGateway has no effect: nodes connect to each other directly.
	MeshGateway *MeshGateway `hcl:"mesh_gateway,block"`
	// Config is a proxy setting and has no effect.
	Config map[string]any `hcl:"config,body"`
}

// MeshGateway selects how Consul routes traffic between clusters. It has no effect.
type MeshGateway struct {
	// Mode is the gateway mode: local, remote or none.
	Mode string `hcl:"mode"`
}

// TransparentProxy redirects all of a group's traffic through its proxy in Nomad. It has no effect.
type TransparentProxy struct {
	// UID is the proxy's user ID.
	UID string `hcl:"uid"`
	// OutboundPort is the proxy's outbound port.
	OutboundPort int `hcl:"outbound_port"`
	// ExcludeInboundPorts are inbound ports that bypass the proxy.
	ExcludeInboundPorts []string `hcl:"exclude_inbound_ports"`
	// ExcludeOutboundPorts are outbound ports that bypass the proxy.
	ExcludeOutboundPorts []int `hcl:"exclude_outbound_ports"`
	// ExcludeOutboundCIDRs are destinations that bypass the proxy.
	ExcludeOutboundCIDRs []string `hcl:"exclude_outbound_cidrs"`
	// ExcludeUIDs are user IDs whose traffic bypasses the proxy.
	ExcludeUIDs []string `hcl:"exclude_uids"`
	// NoDNS makes DNS queries bypass the proxy.
	NoDNS bool `hcl:"no_dns"`
}

// SidecarTask has no effect: there is no proxy task.
type SidecarTask struct {
	// Name is the task name.
	Name string `hcl:"name"`
	// Driver is the task driver.
	Driver string `hcl:"driver"`
	// User is the user that the task runs as.
	User string `hcl:"user"`
	// Config holds the driver's options.
	Config map[string]any `hcl:"config,body"`
	// Env sets environment variables.
	Env map[string]string `hcl:"env"`
	// Resources are the resources that the task reserves.
	Resources *Resources `hcl:"resources,block"`
	// Meta is user-defined metadata.
	Meta map[string]string `hcl:"meta"`
	// KillTimeout is the grace period between the kill signal and a forced kill.
	KillTimeout time.Duration `hcl:"kill_timeout"`
	// LogConfig configures log rotation.
	LogConfig *LogConfig `hcl:"logs,block"`
	// ShutdownDelay is the delay between deregistering services and sending the kill signal.
	ShutdownDelay time.Duration `hcl:"shutdown_delay"`
	// KillSignal is the signal for a graceful shutdown.
	KillSignal string `hcl:"kill_signal"`
	// VolumeMounts are the group's volumes to mount.
	VolumeMounts []VolumeMount `hcl:"volume_mount,block"`
	// Identities are workload identities.
	Identities []WorkloadIdentity `hcl:"identity,block"`
}

// ConnectGateway configures a gateway through which external clients reach services.
type ConnectGateway struct {
	// Proxy has no effect.
	Proxy *GatewayProxy `hcl:"proxy,block"`
	// Ingress maps listener ports to services.
	Ingress *IngressGateway `hcl:"ingress,block"`
	// Terminating has no effect: tasks connect to external services directly.
	Terminating *TerminatingGateway `hcl:"terminating,block"`
	// Mesh has no effect: nodes connect to each other directly.
	Mesh *MeshConfig `hcl:"mesh,block"`
}

// MeshConfig configures a mesh gateway. It has no settings.
type MeshConfig struct{}

// GatewayProxy holds Envoy settings for a gateway. It has no effect.
type GatewayProxy struct {
	// ConnectTimeout is the connection timeout.
	ConnectTimeout time.Duration `hcl:"connect_timeout"`
	// EnvoyGatewayBindTaggedAddresses is an Envoy setting.
	EnvoyGatewayBindTaggedAddresses bool `hcl:"envoy_gateway_bind_tagged_addresses"`
	// EnvoyGatewayBindAddresses are Envoy settings.
	EnvoyGatewayBindAddresses map[string]*GatewayBindAddress `hcl:"envoy_gateway_bind_addresses,block"`
	// EnvoyGatewayNoDefaultBind is an Envoy setting.
	EnvoyGatewayNoDefaultBind bool `hcl:"envoy_gateway_no_default_bind"`
	// EnvoyDNSDiscoveryType is an Envoy setting.
	EnvoyDNSDiscoveryType string `hcl:"envoy_dns_discovery_type"`
	// Config holds proxy-specific options.
	Config map[string]any `hcl:"config,body"`
}

// GatewayBindAddress specifies an address that a gateway listens on.
type GatewayBindAddress struct {
	// Name is the name of the address.
	Name string `hcl:"name,label"`
	// Address is the IP address.
	Address string `hcl:"address"`
	// Port is the port.
	Port int `hcl:"port"`
}

// IngressGateway forwards traffic from its listener ports to services.
type IngressGateway struct {
	// TLS has no effect: the gateway does not serve TLS.
	TLS *GatewayTLS `hcl:"tls,block"`
	// Listeners are the ports to listen on.
	Listeners []IngressListener `hcl:"listener,block"`
}

// GatewayTLS has no effect: gateways do not serve TLS.
type GatewayTLS struct {
	// Enabled enables TLS.
	Enabled bool `hcl:"enabled"`
	// TLSMinVersion is the minimum TLS version.
	TLSMinVersion string `hcl:"tls_min_version"`
	// TLSMaxVersion is the maximum TLS version.
	TLSMaxVersion string `hcl:"tls_max_version"`
	// CipherSuites are the allowed cipher suites.
	CipherSuites []string `hcl:"cipher_suites"`
	// SDS is the source of certificates.
	SDS *GatewaySDS `hcl:"sds,block"`
}

// GatewaySDS specifies the secret discovery service (SDS) for a gateway's certificates.
type GatewaySDS struct {
	// ClusterName is the Envoy cluster name.
	ClusterName string `hcl:"cluster_name"`
	// CertResource is the certificate's name.
	CertResource string `hcl:"cert_resource"`
}

// IngressListener defines a port of an ingress gateway.
type IngressListener struct {
	// Port is the port to listen on.
	Port int `hcl:"port"`
	// Protocol is the listener's protocol: tcp, http, http2 or grpc.
	Protocol string `hcl:"protocol" default:"tcp"`
	// Services are the services that the listener forwards to.
	Services []IngressService `hcl:"service,block"`
}

// IngressService specifies a service that a gateway forwards to.
type IngressService struct {
	// Name is the service name.
	Name string `hcl:"name"`
	// Hosts are the host names that route to the service.
	Hosts []string `hcl:"hosts"`
	// TLS has no effect: the gateway does not serve TLS.
	TLS *GatewayTLS `hcl:"tls,block"`
	// RequestHeaders are changes to request headers.
	RequestHeaders *HTTPHeaderModifiers `hcl:"request_headers,block"`
	// ResponseHeaders are changes to response headers.
	ResponseHeaders *HTTPHeaderModifiers `hcl:"response_headers,block"`
	// MaxConnections has no effect.
	MaxConnections int `hcl:"max_connections"`
	// MaxPendingRequests has no effect.
	MaxPendingRequests int `hcl:"max_pending_requests"`
	// MaxConcurrentRequests has no effect.
	MaxConcurrentRequests int `hcl:"max_concurrent_requests"`
}

// HTTPHeaderModifiers adds, replaces or removes HTTP headers.
type HTTPHeaderModifiers struct {
	// Add lists headers to add.
	Add map[string]string `hcl:"add"`
	// Set lists headers to replace.
	Set map[string]string `hcl:"set"`
	// Remove lists headers to remove.
	Remove []string `hcl:"remove"`
}

// TerminatingGateway has no effect: tasks connect to external services directly.
type TerminatingGateway struct {
	// Services are the external services.
	Services []LinkedService `hcl:"service,block"`
}

// LinkedService specifies a service outside the cluster.
type LinkedService struct {
	// Name is the service name.
	Name string `hcl:"name"`
	// CAFile is the CA certificate that verifies the service.
	CAFile string `hcl:"ca_file"`
	// CertFile is the gateway's client certificate.
	CertFile string `hcl:"cert_file"`
	// KeyFile is the gateway's private key.
	KeyFile string `hcl:"key_file"`
	// SNI is the TLS server name.
	SNI string `hcl:"sni"`
}
