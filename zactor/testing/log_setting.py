"""The pytest setting `zactor_logging`. The plugin sets it here, since it must not import the stage."""

is_on = False
