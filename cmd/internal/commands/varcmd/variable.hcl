# A variable for `cluster var put FILE`. The path can also be given on the command line.
path = "nomad/jobs/example"

# namespace = "default"

# Tasks of the job "example" may read these items. Write a literal ${ as $${.
items {
  user     = "app"
  password = "change me"
}
