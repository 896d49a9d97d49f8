<?xml version="1.0" encoding="UTF-8"?>
<Configuration status="error">
  <Appenders>
    <Console name="out" target="SYSTEM_ERR" follow="${sys:compat.log.follow:-false}"><PatternLayout pattern="[%d] %p %m (%c{1})%n"/></Console>
  </Appenders>
  <Loggers>
    <Root level="${sys:compat.log.level:-error}"><AppenderRef ref="out"/></Root>
  </Loggers>
</Configuration>
