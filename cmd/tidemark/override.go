package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os/user"
	"strconv"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/input/yamlfile"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/size"
)

// This file has the commands hold, pin and release. A hold stops all changes of a service (one container of a workload), and a pin gives it
// a size that a person has chosen. Both are overrides, which last until their end time or until somebody releases them.

// decisionFlags are the flags of all commands that create or end overrides. An environment variable or a config file that was meant for
// another command must not change what these commands do. So most of their own flags have the tags env:"-" and config:"-", and are read
// only from the command line.
type decisionFlags struct {
	Services string `arg:"" name:"service" help:"A service, a tenant, a pattern such as 'shop/*', or '*' for all."`
	Reason   string `env:"-" config:"-" placeholder:"TEXT" help:"Why. Everybody who may see the services can read it."`
	Author   string `placeholder:"NAME" help:"Who decides. By default the name of your account. The name of the token is stored too."`
	DryRun   bool   `help:"Only say what would happen."`
	Output   string `short:"o" default:"text" enum:"text,json,yaml" help:"Output format: ${enum}."`
	namespaceFlag
	clientFlags
}

// author returns --author, or else the name of the user's account, as valid text of limited length.
func (f *decisionFlags) author() string {
	if account, err := user.Current(); f.Author == "" && err == nil {
		return model.ValidText(account.Username, 100)
	}
	return f.Author
}

// resultCarrier is the server's response to Hold, Pin, Undo or Release.
type resultCarrier interface {
	proto.Message
	GetResult() *tidemarkv1.OverrideResult
}

// decide makes a call and prints its result. It uses forEach for its single argument, because forEach suggests a similar name if the
// service is unknown.
func (f *decisionFlags) decide(ctx context.Context, stdout io.Writer, call func(*tidemark.Client) (resultCarrier, error)) error {
	return f.forEach(ctx, []string{f.Services}, func(client *tidemark.Client, _ string) error {
		response, err := call(client)
		if err != nil {
			return err
		}
		if f.Output != "text" {
			return printEncoded(stdout, f.Output, response)
		}
		printResult(stdout, response.GetResult())
		if f.DryRun {
			printLine(stdout, "This was a dry run, so nothing has changed.")
		}
		return nil
	})
}

// termFlags are decisionFlags with the start and the end of an override.
type termFlags struct {
	decisionFlags
	For   time.Duration `env:"-" config:"-" xor:"end" placeholder:"DURATION" help:"How long it lasts, such as 2h or 3d. By default until it is released."`
	Until comingMoment  `env:"-" config:"-" xor:"end" placeholder:"TIME" help:"When it ends, such as 2026-12-24T18:00:00+01:00."`
	From  comingMoment  `env:"-" config:"-" placeholder:"TIME" help:"When it begins: a time, or a duration from now. By default now."`
}

func (f *termFlags) terms() *tidemarkv1.OverrideTerms {
	terms := &tidemarkv1.OverrideTerms{Services: f.Services, StartTime: f.From.time, Reason: f.Reason, Author: f.author(), DryRun: f.DryRun}
	if f.For > 0 {
		terms.End = &tidemarkv1.OverrideTerms_Duration{Duration: durationpb.New(f.For)}
	} else if f.Until.time != nil {
		terms.End = &tidemarkv1.OverrideTerms_EndTime{EndTime: f.Until.time}
	}
	return terms
}

// comingMoment is a flag with a time, or with how long it is until then.
type comingMoment struct{ time *timestamppb.Timestamp }

// UnmarshalText implements encoding.TextUnmarshaler.
func (m *comingMoment) UnmarshalText(text []byte) error {
	at, err := time.Parse(time.RFC3339, string(text))
	if err != nil {
		delay, err := yamlfile.ParsePositiveDuration(string(text))
		if err != nil {
			return fmt.Errorf("%.40q is not a time: write one with its zone, such as 2026-12-24T18:00:00+01:00, or a duration from now such as 2h", text)
		}
		at = time.Now().Add(delay)
	}
	m.time = timestamppb.New(at)
	return nil
}

type holdCmd struct{ termFlags }

// Help says what a hold stops.
func (*holdCmd) Help() string {
	return `A hold stops every change of the services and their sidecars, rescues after an OOM kill included. To keep a size and
still allow rescues, use pin. The token needs the role operator.

Examples:

  tidemark hold shop/db --for 2h --reason migration
  tidemark hold '*' --reason incident`
}

// Run prints the changes that the hold has withdrawn.
func (c *holdCmd) Run(ctx context.Context, stdout io.Writer) error {
	return c.decide(ctx, stdout, func(client *tidemark.Client) (resultCarrier, error) {
		return client.Hold(ctx, &tidemarkv1.HoldRequest{Terms: c.terms()})
	})
}

type pinCmd struct {
	CPU      string `name:"cpu" env:"-" config:"-" placeholder:"AMOUNT" help:"CPU request of each replica, such as 2 or 500m, or present."`
	Memory   string `env:"-" config:"-" placeholder:"AMOUNT" help:"Memory request of each replica, such as 16Gi, or present."`
	Replicas string `env:"-" config:"-" placeholder:"N" help:"Number of replicas, or present."`
	AtLeast  bool   `env:"-" config:"-" help:"Let Tidemark give more."`
	Force    bool   `env:"-" config:"-" help:"Also accept less than a service is known to need."`
	termFlags
}

// Help says what a pin skips.
func (*pinCmd) Help() string {
	return `Without an amount, the services keep their present CPU and memory, and their replicas if the policy sizes those. A pin skips
the cool-down, the brake, max_change and lower_hours, but not the policy's bounds, modes or disruption. Rescues still
raise memory. The token needs the role operator.

Examples:

  tidemark pin shop/db
  tidemark pin shop/db --memory 16Gi --at-least --for 3d --reason sale`
}

// Run prints what the services get.
func (c *pinCmd) Run(ctx context.Context, stdout io.Writer) error {
	request := &tidemarkv1.PinRequest{Terms: c.terms(), AtLeast: c.AtLeast, Force: c.Force}
	var asked size.Size
	for i, text := range [...]string{size.CPU: c.CPU, size.Memory: c.Memory, size.Replicas: c.Replicas} {
		switch r := size.Resource(i); text {
		case "":
		case "present": // Each service is pinned to the amount that it has now.
			request.Present = append(request.Present, model.ResourceKey(r))
		default:
			amount, err := parsePinned(r, text)
			if err != nil {
				return fmt.Errorf("--%s: %w", model.ResourceKey(r), err)
			}
			asked.Set(r, amount)
		}
	}
	request.Size = model.SizeToAPI(asked)
	return c.decide(ctx, stdout, func(client *tidemark.Client) (resultCarrier, error) { return client.Pin(ctx, request) })
}

func parsePinned(r size.Resource, text string) (amount int64, err error) {
	switch r {
	case size.CPU:
		amount, err = policy.ParseCPU(text)
	case size.Memory:
		amount, err = policy.ParseMemory(text)
	default:
		if amount, err = strconv.ParseInt(text, 10, 64); err != nil || amount > size.MaxReplicas {
			return 0, fmt.Errorf("%.40q is not a number of replicas: write one from 1 to %d, or present", text, size.MaxReplicas)
		}
	}
	if err == nil && amount <= 0 {
		err = errors.New("must be above 0, or present for what the service has")
	}
	return amount, err
}

type releaseCmd struct {
	All bool   `env:"-" config:"-" help:"End a hold and a pin together, and also those of each service that the pattern matches."`
	ID  string `name:"id" env:"-" config:"-" placeholder:"ID" help:"End only this one. tidemark overrides lists the IDs."`
	decisionFlags
}

// Help says what a pattern releases.
func (*releaseCmd) Help() string {
	return `It ends the holds and pins of a service, or those that were made with a pattern, also if they begin later. So release '*'
ends a hold of the fleet, and leaves the pins of single services. Where there is a hold, the pins stay. For five minutes they then
end only with --all or --id, so that it is safe to repeat a release. The token needs the role operator.`
}

// Run prints what has ended, and what follows.
func (c *releaseCmd) Run(ctx context.Context, stdout io.Writer) error {
	return c.decide(ctx, stdout, func(client *tidemark.Client) (resultCarrier, error) {
		return client.Release(ctx, &tidemarkv1.ReleaseRequest{Services: c.Services, All: c.All, Id: c.ID, Reason: c.Reason, Author: c.author(), DryRun: c.DryRun})
	})
}
