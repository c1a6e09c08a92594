# RabbitMQ blocks its publishers at a watermark. That is an amount, or a share of the total in its configuration, which its operator sets
# to 80 % of the limit. Without either it is a share of the node's memory. Its series shows that
# share too, far above any limit, and so is not read.
name: RabbitMQ
programs: [rabbitmq-server]
images: [rabbitmq]
setting: vm_memory_high_watermark.absolute
options: [vm_memory_high_watermark.absolute, total_memory_available_override_value]
decimal_units: [k, kb, m, mb, g, gb]
reloads: on-command
overhead: {share: 25%}
