package keda

import (
	"context"
	"crypto/tls"
	"fmt"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"
	"k8s.io/apimachinery/pkg/types"

	"github.com/tidemark-project/tidemark/clients/monitor"
	"github.com/tidemark-project/tidemark/clients/relay/keda/externalscaler"
	"github.com/tidemark-project/tidemark/internal/input/secretfile"
	"github.com/tidemark-project/tidemark/internal/kube"
)

// This file serves KEDA's gRPC protocol for external scalers. The metric is the number of replicas that the workload of a ScaledObject
// should have, which Scaler.answerFor computes.

const (
	// streamInterval is how often StreamIsActive checks whether its result has changed.
	streamInterval = time.Second
	// maxRequest is the size of the largest request, in bytes.
	maxRequest = 64 << 10
)

// server is the gRPC service that KEDA calls. It does not tell callers apart, so each can read the replicas of every ScaledObject
// that the agent serves.
type server struct {
	externalscaler.UnimplementedExternalScalerServer

	scaler *Scaler
}

// serve answers KEDA's calls until ctx ends or the listener fails.
func (s *Scaler) serve(ctx context.Context) error {
	grpcServer := grpc.NewServer(grpc.Creds(s.config.Credentials), grpc.MaxRecvMsgSize(maxRequest), grpc.WaitForHandlers(true))
	externalscaler.RegisterExternalScalerServer(grpcServer, &server{scaler: s})
	defer grpcServer.Stop()
	context.AfterFunc(ctx, grpcServer.Stop) // streams never end by themselves
	if err := grpcServer.Serve(s.config.Listener); ctx.Err() == nil {
		return fmt.Errorf("serve KEDA: %w", err)
	}
	return ctx.Err()
}

// GetMetricSpec describes the metric. It never fails, because after an error KEDA would create the HorizontalPodAutoscaler without the
// metric. With a target of 1, the autoscaler sets as many replicas as the metric says.
func (*server) GetMetricSpec(context.Context, *externalscaler.ScaledObjectRef) (*externalscaler.GetMetricSpecResponse, error) {
	return &externalscaler.GetMetricSpecResponse{
		MetricSpecs: []*externalscaler.MetricSpec{{MetricName: kube.ReplicasMetric, TargetSize: 1, TargetSizeFloat: 1}},
	}, nil
}

func (s *server) GetMetrics(_ context.Context, request *externalscaler.GetMetricsRequest) (*externalscaler.GetMetricsResponse, error) {
	answer, err := s.answer(request.GetScaledObjectRef())
	if err != nil {
		return nil, err
	}
	return &externalscaler.GetMetricsResponse{MetricValues: []*externalscaler.MetricValue{
		{MetricName: kube.ReplicasMetric, MetricValue: int64(answer.replicas), MetricValueFloat: answer.value()},
	}}, nil
}

func (s *server) IsActive(_ context.Context, ref *externalscaler.ScaledObjectRef) (*externalscaler.IsActiveResponse, error) {
	answer, err := s.answer(ref)
	if err != nil {
		return nil, err
	}
	return &externalscaler.IsActiveResponse{Result: answer.replicas > 0}, nil
}

// StreamIsActive tells KEDA whether the workload should have any replicas. It sends only changes, because each "active" restarts KEDA's
// cool-down, the wait before it scales to zero. While the scaler has no answer, it sends nothing and keeps the stream open, because after
// an error KEDA would wait up to a minute before it opens another stream.
func (s *server) StreamIsActive(ref *externalscaler.ScaledObjectRef, stream grpc.ServerStreamingServer[externalscaler.IsActiveResponse]) error {
	ticker := time.NewTicker(streamInterval)
	defer ticker.Stop()
	var sent *externalscaler.IsActiveResponse
	for {
		response, err := s.IsActive(stream.Context(), ref)
		if status.Code(err) == codes.InvalidArgument {
			return err
		}
		if err == nil && (sent == nil || sent.GetResult() != response.GetResult()) {
			if err := stream.Send(response); err != nil {
				return err
			}
			sent = response
		}
		select {
		case <-ticker.C:
		case <-stream.Context().Done():
			return status.FromContextError(stream.Context().Err()).Err()
		}
	}
}

// answer returns what the scaler reports for a ScaledObject. If the replicas are not known, it returns an error instead of a default,
// because the autoscaler would apply any number.
func (s *server) answer(ref *externalscaler.ScaledObjectRef) (answer, error) {
	if ref.GetNamespace() == "" || ref.GetName() == "" {
		return answer{}, status.Error(codes.InvalidArgument, "the request needs the namespace and the name of a ScaledObject")
	}
	observe := ref.GetScalerMetadata()["observe"]
	if observe != "" && observe != "zero" {
		return answer{}, status.Errorf(codes.InvalidArgument, `the trigger's metadata has observe: %.40q: write "zero", or leave it out`, observe)
	}
	object := types.NamespacedName{Namespace: ref.GetNamespace(), Name: ref.GetName()}
	result, err := s.scaler.answerFor(object)
	if err != nil {
		return answer{}, status.Errorf(codes.Unavailable, "ScaledObject %.320s: %v", object, err)
	}
	// The autoscaler takes the highest of its metrics, so reporting the present replicas would keep other triggers from scaling down. With
	// "observe: zero", the scaler reports 0 while it asks for no change. It does not do so if its metric is the autoscaler's only one,
	// because 0 would then remove the replicas.
	if observe == "zero" && result.hasOtherMetrics && !result.isChange {
		return answer{}, nil
	}
	return result, nil
}

// TLSFiles are the PEM files of the scaler's listener.
type TLSFiles struct {
	Cert, Key string
	ClientCA  string // if set, clients need a certificate that it has signed
}

// Credentials returns credentials that read the files for each connection, so that they can be renewed. While a file is invalid, the last
// valid credentials stay in force, and the error is reported to the monitor, which shows it in `tidemark status`.
func (f TLSFiles) Credentials(m *monitor.Monitor) (credentials.TransportCredentials, error) {
	files, err := secretfile.NewRenewable(f.read)
	if err != nil {
		return nil, err
	}
	return credentials.NewTLS(&tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
		config, problem := files.Get()
		m.SetProblem("TLS", problem)
		return config, nil
	}}), nil
}

func (f TLSFiles) read() (*tls.Config, error) {
	certificate, err := secretfile.KeyPair(f.Cert, f.Key)
	if err != nil {
		return nil, fmt.Errorf("--scaler-cert and --scaler-key: %w", err)
	}
	config := &tls.Config{MinVersion: tls.VersionTLS12, Certificates: []tls.Certificate{*certificate}, SessionTicketsDisabled: true}
	if f.ClientCA != "" {
		config.ClientAuth = tls.RequireAndVerifyClientCert
		config.ClientCAs, err = secretfile.CertPool(f.ClientCA)
		if err != nil {
			return nil, fmt.Errorf("--scaler-client-ca: %w", err)
		}
	}
	return config, nil
}
