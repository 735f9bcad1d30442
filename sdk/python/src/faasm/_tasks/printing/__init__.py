"""What a driver shows of its tasks and actors.

`output` carries what tasks print, and `console` what actors print. `unread_errors` and `abandoned_calls` print the
exceptions that nothing reads. `progress` draws the progress of deployments and maps.
"""
